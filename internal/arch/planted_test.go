package arch

import (
	"os/exec"
	"slices"
	"testing"
)

// A reviewer reads conditions without the switches of planted faults. Only files with the build tag
// "planted" have them, and the edits of internal/testing/plant.
func TestNoPlantedFaultsInTheProduct(t *testing.T) {
	for _, p := range listPackages(t) {
		if slices.Contains(p.Imports, module+"/kv/planted") {
			t.Errorf("%s imports kv/planted: add an edit to internal/testing/plant/faults.txt instead", p.ImportPath)
		}
	}
}

func TestPlantedFaultsFitTheSources(t *testing.T) {
	cmd := exec.Command("go", "run", "./internal/testing/plant", t.TempDir())
	cmd.Dir = root(t)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
