package peer

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestDistanceFollowsTheLinkAndNotTheLoad(t *testing.T) {
	const ms = time.Millisecond
	random := rand.New(rand.NewPCG(1, 2))
	var trips roundTrips
	for _, step := range []struct {
		name          string
		least, spread time.Duration // of the pings
		want          time.Duration // to within a tenth
	}{
		{"idle", ms, ms / 10, ms},
		{"overloaded", 30 * ms, 200 * ms, ms},
		{"a longer route", 80 * ms, 8 * ms, 80 * ms},
		{"overloaded on that route", 110 * ms, 200 * ms, 80 * ms},
		{"a shorter route", 20 * ms, 2 * ms, 20 * ms},
	} {
		for range 60 {
			trips.add(step.least + time.Duration(random.Int64N(int64(step.spread))))
		}
		if (trips.distance - step.want).Abs() > step.want/10 {
			t.Errorf("%s: the distance is %s, want %s", step.name, trips.distance, step.want)
		}
	}
}
