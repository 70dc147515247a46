package helm

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"

	"github.com/quorate-db/quorate/test/harness"
)

// containerPorts are mapped to ports of the loopback interface, separately for each pod.
var containerPorts = []string{"7001", "7101", "2379"}

// container is a container whose mounts are directories and whose addresses are on loopback.
type container struct {
	k       *kubernetes
	spec    core.Container
	ordinal int
	mounts  map[string]string // directories, by mount path
	vars    map[string]string
	log     string
}

// newContainer sets up the volumes and variables of a pod's container. Claims outlast the pod.
func (k *kubernetes) newContainer(name string, ordinal int, pod core.PodSpec, spec core.Container) *container {
	c := &container{k: k, spec: spec, ordinal: ordinal, mounts: map[string]string{}, vars: map[string]string{}, log: filepath.Join(k.dir, name+".log")}
	for _, mount := range spec.VolumeMounts {
		dir := filepath.Join(k.dir, mount.Name+"-"+name) // of a volumeClaimTemplate
		if i := slices.IndexFunc(pod.Volumes, func(v core.Volume) bool { return v.Name == mount.Name }); i >= 0 {
			dir = k.volume(pod.Volumes[i])
		}
		check(k.t, os.MkdirAll(dir, 0o755))
		c.mounts[mount.MountPath] = dir
	}
	for _, from := range spec.EnvFrom {
		maps.Copy(c.vars, find[*core.ConfigMap](k.objects(), from.ConfigMapRef.Name).Data)
	}
	fields := map[string]string{"metadata.name": name, "spec.nodeName": fmt.Sprint("machine-", ordinal)}
	for _, v := range spec.Env {
		if c.vars[v.Name] = c.expand(v.Value); v.ValueFrom != nil {
			c.vars[v.Name] = fields[v.ValueFrom.FieldRef.FieldPath]
		}
	}
	return c
}

func (k *kubernetes) volume(v core.Volume) string {
	if v.PersistentVolumeClaim != nil {
		return filepath.Join(k.dir, find[*core.PersistentVolumeClaim](k.objects(), v.PersistentVolumeClaim.ClaimName).Name)
	}
	dir := k.t.TempDir()
	project := func(secret string, items []core.KeyToPath, mode int32) {
		for key, data := range find[*core.Secret](k.objects(), secret).Data {
			i := slices.IndexFunc(items, func(item core.KeyToPath) bool { return item.Key == key })
			if i >= 0 {
				key = items[i].Path
			}
			if i >= 0 || items == nil {
				check(k.t, os.WriteFile(filepath.Join(dir, key), data, os.FileMode(mode)))
			}
		}
	}
	switch {
	case v.Secret != nil:
		project(v.Secret.SecretName, v.Secret.Items, *v.Secret.DefaultMode)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			project(source.Secret.Name, source.Secret.Items, *v.Projected.DefaultMode)
		}
	}
	return dir
}

// expand replaces $(NAME), as Kubernetes does in arguments and variables, but not in hooks.
func (c *container) expand(text string) string {
	for name, value := range c.vars {
		text = strings.ReplaceAll(text, "$("+name+")", value)
	}
	return text
}

var (
	podAddress  = regexp.MustCompile(`(?:0\.0\.0\.0|` + setName + `-(\d+)\.` + setName + `-nodes\.prod\.svc\.cluster\.local):(\d+)`)
	mountedPath = regexp.MustCompile(`(^|=)(/[a-z]+)`)
)

// local rewrites the paths and addresses in a text.
func (c *container) local(text string) string {
	text = mountedPath.ReplaceAllStringFunc(text, func(match string) string {
		m := mountedPath.FindStringSubmatch(match)
		if c.mounts[m[2]] == "" {
			c.k.t.Errorf("%s: nothing is mounted at %s", text, m[2])
			return m[1] + c.k.dir + m[2]
		}
		return m[1] + c.mounts[m[2]]
	})
	text = podAddress.ReplaceAllStringFunc(text, func(match string) string {
		m := podAddress.FindStringSubmatch(match)
		ordinal, err := strconv.Atoi(m[1])
		if err != nil {
			ordinal = c.ordinal
		}
		return c.k.address(ordinal, m[2])
	})
	return strings.ReplaceAll(text, setName+".prod.svc.cluster.local:7001", c.k.service.Addr().String())
}

// command returns a run of the image's binary in the container.
func (c *container) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, harness.Binary(c.k.t))
	for _, arg := range args {
		cmd.Args = append(cmd.Args, c.local(arg))
	}
	cmd.Env = slices.Clone(c.k.apiEnv)
	for name, value := range c.vars {
		cmd.Env = append(cmd.Env, name+"="+c.local(value))
	}
	return cmd
}

// run runs the binary, with its output in the container's log.
func (c *container) run(ctx context.Context, stop syscall.Signal, args ...string) error {
	log, err := os.OpenFile(c.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := c.command(ctx, args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = log, log, harness.WaitMax
	cmd.Cancel = func() error { return cmd.Process.Signal(stop) }
	return cmd.Run()
}

// main runs the container's own process, until it ends or ctx does.
func (c *container) main(ctx context.Context) error {
	var args []string
	for _, arg := range c.spec.Args {
		args = append(args, c.expand(arg))
	}
	return c.run(ctx, syscall.SIGTERM, args...)
}

// probes does not verify certificates, as the kubelet does not.
var probes = http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

func (c *container) probe(p *core.Probe) error {
	i := slices.IndexFunc(c.spec.Ports, func(port core.ContainerPort) bool { return port.Name == p.HTTPGet.Port.StrVal })
	address := c.k.address(c.ordinal, fmt.Sprint(c.spec.Ports[i].ContainerPort))
	resp, err := probes.Get(strings.ToLower(string(p.HTTPGet.Scheme)) + "://" + address + p.HTTPGet.Path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s of pod %d: %s", p.HTTPGet.Path, c.ordinal, resp.Status)
	}
	return nil
}

// pod restarts its container until it is stopped.
type pod struct {
	*container
	template    core.PodTemplateSpec
	exits       atomic.Int32
	terminating atomic.Bool
	stop        func() // sends SIGTERM, and waits for the end
}

func (p *pod) start() {
	ctx, cancel := context.WithCancel(p.k.t.Context())
	ended := make(chan struct{})
	p.stop = func() { cancel(); <-ended }
	p.k.t.Cleanup(p.stop)
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			_ = p.main(ctx)
			p.exits.Add(1)
			if p.terminating.Load() {
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
		}
	}()
}

// terminate runs the hook preStop, and stops the container. It returns the hook's error.
func (p *pod) terminate() error {
	p.terminating.Store(true)
	defer p.stop()
	ctx, cancel := context.WithTimeout(p.k.t.Context(), harness.WaitMax)
	defer cancel()
	command := p.spec.Lifecycle.PreStop.Exec.Command
	if command[0] != "/quorate" {
		return fmt.Errorf("the image has no %s", command[0])
	}
	return p.run(ctx, syscall.SIGKILL, command[1:]...)
}

func (p *pod) awaitReady() {
	p.k.t.Helper()
	for _, probe := range []*core.Probe{p.spec.StartupProbe, p.spec.LivenessProbe, p.spec.ReadinessProbe} {
		harness.Eventually(p.k.t, "the pod passes its probe", func(context.Context) error { return p.probe(probe) })
	}
}

// exec runs a command in the pod, and returns its standard output.
func (p *pod) exec(args ...string) (string, error) {
	var talk strings.Builder
	cmd := p.command(p.k.t.Context(), append(args, "--timeout=1m")...)
	cmd.Stderr = &talk
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v in pod %d: %w: %s", args, p.ordinal, err, &talk)
	}
	return string(out), err
}
