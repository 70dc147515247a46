//go:build blackbox

package install

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/test/harness"
)

type statefulSet struct {
	Replicas int
	Template struct{ Spec pod }
}

type pod struct {
	Spread []struct {
		Key        string `yaml:"topologyKey"`
		MinDomains int    `yaml:"minDomains"`
		When       string `yaml:"whenUnsatisfiable"`
	} `yaml:"topologySpreadConstraints"`
	Containers []struct {
		Args []string
		Env  []struct {
			Name, Value string
			From        struct {
				Field struct {
					Path string `yaml:"fieldPath"`
				} `yaml:"fieldRef"`
			} `yaml:"valueFrom"`
		}
	}
	Volumes []struct {
		Secret struct {
			Mode os.FileMode `yaml:"defaultMode"`
		}
	}
}

// manifest decodes the spec of the object of a kind in deploy/kubernetes/quorate.yaml.
func manifest(t *testing.T, kind string, spec any) {
	t.Helper()
	in := yaml.NewDecoder(strings.NewReader(read(t, harness.Root(t), "deploy/kubernetes/quorate.yaml")))
	for {
		var object struct {
			Kind string
			Spec yaml.Node
		}
		check(t, in.Decode(&object))
		if object.Kind == kind {
			check(t, object.Spec.Decode(spec))
			return
		}
	}
}

// TestKubernetesPods starts the pods of the manifest as processes, as if on three machines. No
// machine may hold two replicas of a shard.
func TestKubernetesPods(t *testing.T) {
	var set statefulSet
	manifest(t, "StatefulSet", &set)
	pod := set.Template.Spec
	if s := pod.Spread; len(s) == 0 || s[0].Key != "kubernetes.io/hostname" || s[0].MinDomains < 3 || s[0].When != "DoNotSchedule" {
		t.Errorf("the pods may run on fewer than three machines: %+v", s)
	}
	sh, binary, port := shell{dir: t.TempDir()}, harness.Binary(t), harness.FreePorts(t, 2*set.Replicas, 0)
	secret := filepath.Join(sh.dir, "cluster-secret")
	sh.run(t, binary, "secret", "new", "--out", secret)
	check(t, os.Chown(secret, -1, os.Getegid()))
	check(t, os.Chmod(secret, pod.Volumes[0].Secret.Mode|0o440)) // as fsGroup does

	var names []string
	machines := map[string]string{}
	for i := range set.Replicas {
		for j, service := range []string{"7001", "7101"} {
			names = append(names, fmt.Sprintf("quorate-%d.quorate-nodes:%s", i, service), fmt.Sprint("127.0.0.1:", port+2*i+j))
		}
	}
	for i := range set.Replicas {
		name := fmt.Sprint("quorate-", i)
		machines[name] = fmt.Sprintf("machine-%d.example", i/2)
		fields := map[string]string{"metadata.name": name, "spec.nodeName": machines[name]}
		own := strings.NewReplacer("$(QUORATE_NAME)", name, "0.0.0.0", name+".quorate-nodes", "/data", sh.dir+"/"+name, "/secret", sh.dir)
		node := sh
		for _, v := range pod.Containers[0].Env {
			node = node.with(v.Name + "=" + strings.NewReplacer(names...).Replace(own.Replace(v.Value)) + fields[v.From.Field.Path])
		}
		node.start(t, append([]string{binary}, pod.Containers[0].Args...)...)
	}

	harness.Eventually(t, "replicas on different machines", func(ctx context.Context) error {
		tokens, _ := filepath.Glob(sh.dir + "/*/root.token")
		if len(tokens) == 0 {
			return os.ErrNotExist
		}
		c, err := client.New(client.Config{Endpoints: []string{fmt.Sprint("127.0.0.1:", port)}, Token: strings.TrimSpace(read(t, tokens[0]))})
		check(t, err)
		defer c.Close()
		return checkSpread(ctx, c, machines)
	})
}

func checkSpread(ctx context.Context, c *client.Client, machines map[string]string) error {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return err
	}
	shards, err := c.Shards(ctx)
	if err != nil || len(nodes) != len(machines) || len(shards) == 0 {
		return fmt.Errorf("%d nodes, %d shards, %v", len(nodes), len(shards), err)
	}
	machineOf := map[string]string{}
	for _, n := range nodes {
		machineOf[n.ID] = machines[n.Name]
	}
	for _, s := range shards {
		on := map[string]bool{}
		for _, r := range s.Replicas {
			on[machineOf[r.Node]] = true
		}
		if len(s.Replicas) != 3 || len(on) != 3 {
			return fmt.Errorf("shard %s has %d replicas on %v", s.ID, len(s.Replicas), on)
		}
	}
	return nil
}

// TestKubernetesAdmitsPrometheus: its namespace reaches the client port, and no other.
func TestKubernetesAdmitsPrometheus(t *testing.T) {
	type peer struct {
		Namespace struct {
			Labels map[string]string `yaml:"matchLabels"`
		} `yaml:"namespaceSelector"`
	}
	var policy struct {
		Ingress []struct {
			From  []peer
			Ports []struct{ Port int }
		}
	}
	manifest(t, "NetworkPolicy", &policy)
	var admitted []string
	for _, rule := range policy.Ingress {
		if slices.ContainsFunc(rule.From, func(p peer) bool { return p.Namespace.Labels["kubernetes.io/metadata.name"] == "monitoring" }) {
			admitted = append(admitted, fmt.Sprint(rule.Ports))
		}
	}
	if !slices.Equal(admitted, []string{"[{7001}]"}) {
		t.Errorf("the namespace monitoring reaches %v", admitted)
	}
}

// TestComposeBuildsOnce: one service builds the image, before any other uses it.
func TestComposeBuildsOnce(t *testing.T) {
	var file struct {
		Services map[string]struct {
			Image, Build string
			DependsOn    map[string]any `yaml:"depends_on"`
		}
	}
	check(t, yaml.Unmarshal([]byte(read(t, harness.Root(t), "docker-compose.yml")), &file))
	const builder = "secret"
	var waits func(name string) bool
	waits = func(name string) bool {
		for other := range file.Services[name].DependsOn {
			if other == builder || waits(other) {
				return true
			}
		}
		return false
	}
	for name, s := range file.Services {
		if (s.Build != "") != (name == builder) || name != builder && s.Image == file.Services[builder].Image && !waits(name) {
			t.Errorf("service %s: %+v", name, s)
		}
	}
}

// TestBackupToNginx uses an nginx with the directives that the documentation names.
func TestBackupToNginx(t *testing.T) {
	need(t, "nginx")
	directives := regexp.MustCompile("(?s)```nginx\n(.*?)```").FindStringSubmatch(read(t, harness.Root(t), "docs/backups.md"))[1]
	sh, binary, port := shell{dir: t.TempDir()}, harness.Binary(t), harness.FreePorts(t, 1, 0)
	write(t, filepath.Join(sh.dir, "nginx.conf"), fmt.Sprintf(`daemon off; master_process off; pid pid; events {}
http {
  access_log off; client_body_temp_path body; proxy_temp_path proxy;
  fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  server { listen 127.0.0.1:%d; root files; %s }
}`, port, directives))
	sh.start(t, "nginx", "-p", sh.dir, "-e", "stderr", "-c", "nginx.conf")
	target := fmt.Sprintf("http://127.0.0.1:%d/prod", port)
	sh.await(t, binary, "backup", "list", target)

	c := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1})
	value := make([]byte, 2<<20) // more than nginx accepts by default
	_, _ = rand.Read(value)
	_, err := c.Admin().Put(t.Context(), "large", value, client.PutOptions{})
	check(t, err)
	sh = sh.with("QUORATE_ENDPOINT=" + c.Endpoints()[0])
	sh.run(t, binary, "backup", target, "--keep", "1")
	sh.run(t, binary, "del", "large")
	sh.run(t, binary, "restore", target)
	if item, err := c.Admin().Get(t.Context(), "large", client.ReadOptions{}); err != nil || !slices.Equal(item.Value, value) {
		t.Errorf("%d bytes were restored, %v", len(item.Value), err)
	}
	check(t, os.Mkdir(filepath.Join(sh.dir, "files/prod/changes"), 0o755)) // nginx's page of an empty directory
	sh.run(t, binary, "backup", target, "--keep", "1")
	if left, err := os.ReadDir(filepath.Join(sh.dir, "files/prod/base")); err != nil || len(left) != 2 {
		t.Errorf("%v are left, %v", left, err)
	}
}
