package helm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/harness"
)

// TestLifeCycle installs the chart, scales it from 3 to 5 to 3 to 5 nodes and upgrades it, all under
// writes. No write may fail or be lost. QUORATE_SOAK adds shards and rounds.
func TestLifeCycle(t *testing.T) {
	if os.Getenv("QUORATE_BINARY") == "" {
		sample.Unavailable(t, "set QUORATE_BINARY to the binary of the image")
	}
	shards, rounds := 3, 1
	if os.Getenv("QUORATE_SOAK") != "" {
		shards, rounds = 80, 3
	}
	k := startKubernetes(t)
	helm := func(values string) error {
		return k.helm(everything, fmt.Sprintf("initial: {shards: %d}", shards), values)
	}
	check(t, helm("nodes: 3"))
	c := connect(k)
	verify := startWrites(t, c)
	testInstalled(k)
	testStopWaits(k)
	if err := helm("nodes: 2"); err == nil {
		t.Fatal("two nodes are left for three replicas")
	}
	awaitMembers(k, 3)

	for range rounds {
		check(t, helm("nodes: 5"))
		awaitMembers(k, 5)
		leaving := k.running()[3:]
		testShrinkAlone(k, render(t, k.objects(), everything, "nodes: 3"), leaving)
		check(t, helm("nodes: 3"))
		awaitMembers(k, 3)
	}
	check(t, helm("nodes: 5")) // on the volumes of the removed nodes
	awaitMembers(k, 5)
	check(t, helm("{nodes: 5, image: {tag: next}}"))
	awaitMembers(k, 5)

	// kubectl scale runs no hook of Helm.
	scaled := slices.Clone(k.objects())
	set := find[*apps.StatefulSet](scaled, setName)
	i := slices.IndexFunc(scaled, func(o runtime.Object) bool { return o == set })
	set = set.DeepCopy()
	*set.Spec.Replicas, scaled[i] = 4, set
	k.apply(scaled)
	awaitMembers(k, 4)

	verify()
	check(t, k.runJob("backup", ofType[*batch.CronJob](k.objects())[0].Spec.JobTemplate.Spec))
	k.running()[0].stop()
	k.apply(objects{}) // an uninstall waits for nothing, though stopping is not safe
}

// connect returns a client of the service, with the token and the authority of the first install.
func connect(k *kubernetes) *client.Client {
	trust, err := client.TrustCA(find[*core.Secret](k.objects(), setName+"-tls").Data["ca.crt"])
	check(k.t, err)
	c, err := client.New(client.Config{
		Endpoints: []string{"https://" + k.service.Addr().String()}, EndpointsOnly: true, TLS: trust, Timeout: kv.RequestTimeoutMax,
		Token: string(find[*core.Secret](k.objects(), setName).Data["root.token"]), Retry: client.RetryPolicy{Attempts: 1000},
	})
	check(k.t, err)
	k.t.Cleanup(func() { c.Close() })
	return c
}

// startWrites adds to counters in all shards. The function that it returns stops that, and checks the sums.
func startWrites(t *testing.T, c *client.Client) (verify func()) {
	const keys = "0AOaoz"
	sums := make([]int, len(keys))
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ctx.Err() == nil; i = (i + 1) % len(keys) {
			if _, err := c.Add(t.Context(), keys[i:i+1], 1, client.AddOptions{}); err != nil && t.Context().Err() == nil {
				t.Errorf("a write failed: %v", err)
			}
			sums[i]++
			time.Sleep(50 * time.Millisecond)
		}
	})
	t.Cleanup(writer.Wait)
	return func() {
		cancel()
		writer.Wait()
		for i, sum := range sums {
			if item, err := c.Get(t.Context(), keys[i:i+1], client.ReadOptions{}); err != nil || string(item.Value) != fmt.Sprint(sum) {
				t.Errorf("counter %s is %s after %d additions: %v", keys[i:i+1], item.Value, sum, err)
			}
		}
	}
}

// awaitMembers waits until the command line in every pod lists these nodes, each alive, in the zone of
// its machine, and with replicas.
func awaitMembers(k *kubernetes, count int) {
	k.t.Helper()
	var want []string
	for i := range count {
		want = append(want, fmt.Sprintf("%s-%d zone-%d true true", setName, i, i%3))
	}
	for _, p := range k.running() {
		harness.Eventually(k.t, "the pod lists all nodes", func(context.Context) error {
			out, err := p.exec("nodes", "-o", "json")
			var nodes []client.Node
			if err == nil {
				err = json.Unmarshal([]byte(out), &nodes)
			}
			var got []string
			for _, n := range nodes {
				got = append(got, fmt.Sprint(n.Name, " ", n.Zone, " ", n.Alive, " ", n.Replicas > 0))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				time.Sleep(500 * time.Millisecond) // each try starts a process
				return errors.Join(err, fmt.Errorf("got %q, want %q", got, want))
			}
			return nil
		})
	}
}

// testInstalled uses the port for etcd's clients, and the token of Prometheus.
func testInstalled(k *kubernetes) {
	secret := find[*core.Secret](k.objects(), setName).Data
	status := func(method, port, path, token, body string) int {
		req, err := http.NewRequest(method, "https://"+k.address(1, port)+path, strings.NewReader(body))
		check(k.t, err)
		req.Header.Set("Authorization", token)
		resp, err := probes.Do(req)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}
	metrics := "Bearer " + string(secret[find[*monitoring.ServiceMonitor](k.objects(), setName).Spec.Endpoints[0].Authorization.Credentials.Key])
	harness.Eventually(k.t, "each token has its rights", func(context.Context) error {
		got := []int{
			status("POST", "2379", "/v3/kv/put", string(secret["root.token"]), `{"key":"aw==","value":"dg=="}`),
			status("GET", "7001", "/metrics", metrics, ""),
			status("GET", "7001", "/v1/kv/patroni/k", metrics, ""),
			status("GET", "7001", "/v1/kv/patroni/k", "Bearer "+string(secret["backup.token"]), ""),
			status("PUT", "7001", "/v1/kv/patroni/k", "Bearer "+string(secret["backup.token"]), ""),
		}
		if want := []int{200, 200, 403, 200, 403}; !slices.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
}

// testStopWaits deletes one of three pods while another is down. It must serve until that one is back.
func testStopWaits(k *kubernetes) {
	pods := slices.Clone(k.running())
	pods[0].stop()
	stopped := make(chan error, 1)
	go func() { stopped <- pods[2].terminate() }()
	harness.Eventually(k.t, "the pod waits", func(context.Context) error {
		if len(stopped) > 0 {
			k.t.Fatalf("the pod has stopped while another was down: %v", <-stopped)
		}
		if log, _ := os.ReadFile(pods[2].log); !strings.Contains(string(log), "waiting: conflict") {
			return errors.New("its log has no reason")
		}
		return nil
	})
	pods[0].start()
	check(k.t, <-stopped)
	pods[2] = k.startPod(find[*apps.StatefulSet](k.objects(), setName), 2)
	k.set(k.objects(), pods)
	pods[2].awaitReady()
}

// testShrinkAlone runs the hook of a scale-down. The removed nodes must not join again when their
// containers restart.
func testShrinkAlone(k *kubernetes, next objects, leaving []*pod) {
	check(k.t, k.runHooks(next, "pre-upgrade"))
	for _, p := range leaving {
		harness.Eventually(k.t, "the removed node exits again", func(context.Context) error {
			if p.exits.Load() < 2 {
				return fmt.Errorf("pod %d runs", p.ordinal)
			}
			return nil
		})
	}
}
