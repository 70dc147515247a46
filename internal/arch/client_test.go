package arch

import (
	"os/exec"
	"strings"
	"testing"
)

func TestClientNeedsNeitherGRPCNorEtcd(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"/client/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	for imp := range strings.FieldsSeq(string(out)) {
		if within(imp, "google.golang.org/grpc") || within(imp, "go.etcd.io") {
			t.Errorf("the client depends on %s", imp)
		}
	}
}
