package httpd

import (
	"strconv"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// configFields are the fields of the settings' document: the revision, then kv.Settings.
var configFields = func() fields {
	names := fields{"revision"}
	for i := range kv.Settings {
		names = append(names, kv.Settings[i].Name)
	}
	return names
}()

// fieldSet is a set of configFields, one bit for each.
type fieldSet uint32

const fieldRevision fieldSet = 1

// readConfig reads settings from a JSON document into c and returns which it contains.
func readConfig(body []byte, c *kv.ClusterConfig) (fieldSet, error) {
	r := &reader{data: body}
	seen := r.object(configFields, func(i int) {
		if i == 0 {
			c.Revision = uint64(r.integer())
			return
		}
		switch v := kv.Settings[i-1].Field(c).(type) {
		case *int:
			*v = int(r.integer())
		case *int64:
			*v = r.integer()
		case *float64:
			*v = r.float()
		case *bool:
			*v = r.boolean()
		case *string:
			*v = string(r.str())
		case *kv.Duration:
			*v = kv.Duration(r.duration())
		}
	})
	return fieldSet(seen), r.end()
}

// missing names the required settings that are not in the set.
func (f fieldSet) missing() string {
	var names []string
	for i, s := range kv.Settings {
		if !s.Optional && f&(fieldRevision<<(i+1)) == 0 {
			names = append(names, s.Name)
		}
	}
	return strings.Join(names, ", ")
}

// integerMax is the largest number that every JSON library reads exactly.
const integerMax = 1 << 53

// numberToken returns the text of a JSON number, "" if there is none.
func (r *reader) numberToken() string {
	r.next()
	start := r.pos
	for r.pos < len(r.data) && strings.IndexByte("+-.0123456789Ee", r.data[r.pos]) >= 0 {
		r.pos++
	}
	text := string(r.data[start:r.pos])
	digits := strings.TrimPrefix(text, "-")
	if digits == "" || digits[0] < '0' || digits[0] > '9' || len(digits) > 1 && digits[0] == '0' && digits[1] >= '0' && digits[1] <= '9' || strings.HasSuffix(text, ".") {
		return "" // what JSON does not write and strconv would read
	}
	return text
}

// integer reads a whole number that is not negative.
func (r *reader) integer() int64 {
	if r.err != nil {
		return 0
	}
	n, err := strconv.ParseUint(r.numberToken(), 10, 64)
	if err != nil || n > integerMax {
		r.fail("want a whole number from 0 to 2^53")
		return 0
	}
	return int64(n)
}

// float reads a number that is not negative.
func (r *reader) float() float64 {
	if r.err != nil {
		return 0
	}
	f, err := strconv.ParseFloat(r.numberToken(), 64)
	if err != nil || f < 0 {
		r.fail("want a number that is not negative")
		return 0
	}
	return f
}

// duration reads a duration in a string.
func (r *reader) duration() time.Duration {
	text := r.str()
	if r.err != nil {
		return 0
	}
	d, err := kv.ParseDuration(string(text))
	if err != nil || d < 0 {
		r.fail(`want a duration like "5m"`)
	}
	return d
}
