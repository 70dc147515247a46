package helm

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	rbac "k8s.io/api/rbac/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/quorate-db/quorate/test/harness"
)

const podsMax = 5

// kubernetes stands for Helm's actions, the controller of StatefulSets, a service and the API server.
type kubernetes struct {
	t       *testing.T
	dir     string
	port    int // the first of the pods' ports
	service net.Listener
	apiEnv  []string

	mu        sync.Mutex
	installed objects
	pods      []*pod
}

func startKubernetes(t *testing.T) *kubernetes {
	k := &kubernetes{t: t, dir: t.TempDir(), port: harness.FreePorts(t, podsMax*len(containerPorts), 0)}
	t.Cleanup(k.showLogs)
	var err error
	k.service, err = net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { k.service.Close() })
	go func() {
		for conn, err := k.service.Accept(); err == nil; conn, err = k.service.Accept() {
			go k.forward(conn)
		}
	}()

	api, account := httptest.NewTLSServer(k.apiServer()), t.TempDir()
	t.Cleanup(api.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: api.Certificate().Raw})
	for name, data := range map[string][]byte{"token": []byte("account"), "namespace": []byte(namespace), "ca.crt": ca} {
		check(t, os.WriteFile(filepath.Join(account, name), data, 0o600))
	}
	host, port, _ := net.SplitHostPort(api.Listener.Addr().String())
	k.apiEnv = []string{"KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port, "QUORATE_SERVICE_ACCOUNT_DIR=" + account}
	return k
}

func (k *kubernetes) showLogs() {
	logs, _ := filepath.Glob(filepath.Join(k.dir, "*.log"))
	for _, path := range logs {
		if data, err := os.ReadFile(path); err == nil && k.t.Failed() {
			k.t.Logf("%s ends with:\n%s", filepath.Base(path), data[max(len(data)-1500, 0):])
		}
	}
}

func (k *kubernetes) address(ordinal int, port string) string {
	return fmt.Sprint("127.0.0.1:", k.port+ordinal*len(containerPorts)+slices.Index(containerPorts, port))
}

func (k *kubernetes) objects() objects {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.installed
}

func (k *kubernetes) running() []*pod {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.pods
}

func (k *kubernetes) set(installed objects, pods []*pod) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.installed, k.pods = installed, slices.Clone(pods)
}

// forward connects a client of the service to a pod that is ready.
func (k *kubernetes) forward(conn net.Conn) {
	defer conn.Close()
	pods := k.running()
	for _, i := range rand.Perm(len(pods)) {
		if p := pods[i]; p.terminating.Load() || p.probe(p.spec.ReadinessProbe) != nil {
			continue
		}
		if node, err := net.Dial("tcp", k.address(i, "7001")); err == nil {
			go func() { _, _ = io.Copy(node, conn); node.Close() }()
			_, _ = io.Copy(conn, node)
			return
		}
	}
}

// apiServer serves what the installed roles allow. machine-N is in zone-(N%3).
func (k *kubernetes) apiServer() http.Handler {
	mux := http.NewServeMux()
	serve := func(pattern, resource string, get func(name string) any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			var rules []rbac.PolicyRule
			for _, role := range ofType[*rbac.Role](k.objects()) {
				rules = append(rules, role.Rules...)
			}
			for _, role := range ofType[*rbac.ClusterRole](k.objects()) {
				rules = append(rules, role.Rules...)
			}
			name := r.PathValue("name")
			if r.Header.Get("Authorization") != "Bearer account" || !slices.ContainsFunc(rules, func(rule rbac.PolicyRule) bool {
				return slices.Contains(rule.Resources, resource) && (rule.ResourceNames == nil || slices.Contains(rule.ResourceNames, name))
			}) {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			_ = json.NewEncoder(w).Encode(get(name))
		})
	}
	serve("GET /apis/apps/v1/namespaces/prod/statefulsets/{name}", "statefulsets", func(name string) any { return find[*apps.StatefulSet](k.objects(), name) })
	serve("GET /api/v1/nodes/{name}", "nodes", func(name string) any {
		n, _ := strconv.Atoi(strings.TrimPrefix(name, "machine-"))
		return core.Node{ObjectMeta: meta.ObjectMeta{Labels: map[string]string{core.LabelTopologyZone: fmt.Sprint("zone-", n%3)}}}
	})
	return mux
}

// helm installs or upgrades the release, and waits as with --wait. It returns the failure of a hook.
func (k *kubernetes) helm(values ...string) error {
	k.t.Helper()
	next, action := render(k.t, k.objects(), values...), "upgrade"
	if k.objects() == nil {
		action = "install"
	}
	if err := k.runHooks(next, "pre-"+action); err != nil {
		return err
	}
	k.apply(next)
	return k.runHooks(next, "post-"+action)
}

func (k *kubernetes) runHooks(all objects, phase string) error {
	for _, job := range ofType[*batch.Job](all) {
		if slices.Contains(strings.Split(job.Annotations["helm.sh/hook"], ","), phase) {
			if err := k.runJob(job.Name, job.Spec); err != nil {
				return fmt.Errorf("%s: %w", job.Name, err)
			}
		}
	}
	return nil
}

func (k *kubernetes) runJob(name string, job batch.JobSpec) (err error) {
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*harness.WaitMax)
	defer cancel()
	for try := int32(0); try == 0 || err != nil && try <= *job.BackoffLimit; try++ {
		err = nil
		for _, spec := range job.Template.Spec.Containers {
			err = errors.Join(err, k.newContainer(name, 0, job.Template.Spec, spec).main(ctx))
		}
	}
	return err
}

// apply stores objects, and acts as the controller does with the policy Parallel: it scales at once,
// and then replaces outdated pods from the last to the first, each when the one before is ready.
func (k *kubernetes) apply(all objects) {
	k.t.Helper()
	pods, want := slices.Clone(k.running()), 0
	k.set(all, pods)
	set := find[*apps.StatefulSet](all, setName)
	if set != nil {
		want = int(*set.Spec.Replicas)
	}
	var stopping sync.WaitGroup
	for _, p := range pods[min(want, len(pods)):] {
		stopping.Go(func() {
			if err := p.terminate(); err != nil {
				k.t.Errorf("preStop of pod %d: %v", p.ordinal, err)
			}
		})
	}
	stopping.Wait()
	for pods = pods[:min(want, len(pods))]; len(pods) < want; {
		pods = append(pods, k.startPod(set, len(pods)))
	}
	k.set(all, pods)
	for i := want - 1; i >= 0; i-- {
		if !reflect.DeepEqual(pods[i].template, set.Spec.Template) {
			check(k.t, pods[i].terminate())
			pods[i] = k.startPod(set, i)
			k.set(all, pods)
		}
		pods[i].awaitReady()
	}
}

func (k *kubernetes) startPod(set *apps.StatefulSet, ordinal int) *pod {
	spec := set.Spec.Template.Spec
	p := &pod{container: k.newContainer(fmt.Sprint(set.Name, "-", ordinal), ordinal, spec, spec.Containers[0]), template: set.Spec.Template}
	p.start()
	return p
}
