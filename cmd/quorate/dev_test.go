package main

import (
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/internal/devcluster"
	"github.com/quorate-db/quorate/kv"
)

// TestInitialSettings: a cluster starts with the settings in its flags, and dev passes them on to
// serve unchanged.
func TestInitialSettings(t *testing.T) {
	parse := func(args []string) (settingFlag, error) {
		var s settingFlag
		f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
		s.addTo(f)
		return s, f.Parse(args)
	}
	want := kv.DefaultClusterConfig()
	want.DeadGrace, want.SplitBytes, want.MergeBytes, want.LeaderZone, want.AutoBalance = kv.Duration(10*time.Second), 1<<20, 0, "a b", false
	got, err := parse([]string{"--setting", "dead-grace=1m", "--setting", "dead_grace=10s", "--setting=split_bytes=1MiB,merge_bytes=0", "--setting=leader_zone=a b", "--setting=auto_balance=false"})
	if err != nil || got.config != want {
		t.Errorf("%+v, %v, want %+v", got.config, err, want)
	}
	again, err := parse(got.args)
	if err != nil || again.config != want {
		t.Errorf("passed on as %q: %+v, %v", got.args, again.config, err)
	}
	for _, wrong := range []string{"dead_grace", "dead_grace=x", "split_bytes=-1", "nonsense=1"} {
		if s, err := parse([]string{"--setting", wrong}); err == nil {
			t.Errorf("%q: %+v", wrong, s.config)
		}
	}
}

func TestSuggestionsAreNamedOnce(t *testing.T) {
	root := newRoot(streams{strings.NewReader(""), &strings.Builder{}, &strings.Builder{}}, os.LookupEnv, serverCommands(os.LookupEnv)...)
	if err := unknownCommand(root, "server"); !strings.HasSuffix(err.Error(), "did you mean 'quorate serve'?") {
		t.Error(err)
	}
}

func TestAddNodeWithoutDev(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	root := newRoot(streams{strings.NewReader(""), &strings.Builder{}, &strings.Builder{}}, os.LookupEnv, serverCommands(os.LookupEnv)...)
	var talk strings.Builder
	if code := execute(t.Context(), root, []string{"dev", "add-node"}, &talk); code != exitUnavailable || !strings.Contains(talk.String(), "no 'quorate dev' with --port 7001") {
		t.Errorf("exit %d: %s", code, talk.String())
	}
}

func TestDevChecksOrigins(t *testing.T) {
	var talk strings.Builder
	code := run(t.Context(), []string{"dev", "--allow-origin", "*"}, streams{strings.NewReader(""), &talk, &talk}, os.LookupEnv)
	if code != exitUsage || !strings.Contains(talk.String(), "without a path or wildcard") {
		t.Errorf("exit %d: %s", code, talk.String())
	}
}

// dev says which port is taken before it starts anything.
func TestDevChecksItsPorts(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	port := taken.Addr().(*net.TCPAddr).Port
	for what, line := range map[string]string{"client": strconv.Itoa(port), "peer": strconv.Itoa(port - devcluster.PeerPortOffset)} {
		var out, talk strings.Builder
		env := func(string) (string, bool) { return "", false }
		code := run(t.Context(), []string{"dev", "--nodes", "1", "--port", line}, streams{strings.NewReader(""), &out, &talk}, env)
		if code != exitFailure || out.String() != "" || !strings.Contains(talk.String(), "address already in use: choose other ports, such as --port ") {
			t.Errorf("%s port: exit %d\n%s%s", what, code, out.String(), talk.String())
		}
	}
}

func TestDevChecksItsDelay(t *testing.T) {
	for _, flags := range []string{"--delay 100ms", "--delay 100ms --zones eu,eu", "--delay -1ms --zones eu,us", "--delay 1s --zones eu,us"} {
		if code, _, talk := runWith(t, nil, strings.Fields("dev "+flags)...); code != exitUsage || !strings.Contains(talk, "--delay") {
			t.Errorf("%s: exit code %d: %s", flags, code, talk)
		}
	}
}
