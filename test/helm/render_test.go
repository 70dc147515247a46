// Package helm tests the chart in deploy/helm without Kubernetes. It renders the chart with Helm's
// library, decodes it strictly, and runs its containers as processes. It is a module of its own, so
// that Helm is no dependency of Quorate.
package helm

import (
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/yaml"
)

const (
	chartDir  = "../../deploy/helm/quorate"
	namespace = "prod"
	setName   = "db-quorate" // of the release db
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // Helm reports each symbolic link that it follows
	if err := monitoring.AddToScheme(scheme.Scheme); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// objects are those of a rendered chart.
type objects []runtime.Object

// GetClientFor serves the function lookup of the chart's templates, which reads only secrets.
func (o objects) GetClientFor(_, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	if kind != "Secret" {
		return nil, false, fmt.Errorf("lookup of a %s", kind)
	}
	return fake.NewSimpleDynamicClient(scheme.Scheme, o...).Resource(core.SchemeGroupVersion.WithResource("secrets")), true, nil
}

// tryRender renders the chart in a cluster that has the installed objects. Later values override earlier
// ones.
func tryRender(release string, installed objects, values ...string) (objects, error) {
	chart, err := loader.Load(chartDir)
	if err != nil {
		return nil, err
	}
	merged := map[string]any{}
	for _, text := range values {
		more, err := chartutil.ReadValues([]byte(text))
		if err != nil {
			return nil, err
		}
		merged = chartutil.CoalesceTables(more, merged)
	}
	options := chartutil.ReleaseOptions{Name: release, Namespace: namespace, IsInstall: installed == nil, IsUpgrade: installed != nil}
	context, err := chartutil.ToRenderValues(chart, merged, options, nil) // checks the schema
	if err != nil {
		return nil, err
	}
	files, err := engine.RenderWithClientProvider(chart, context, installed)
	if err != nil {
		return nil, err
	}
	var all objects
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if strings.HasSuffix(name, ".yaml") {
			decoded, err := decode(files[name])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			all = append(all, decoded...)
		}
	}
	return all, nil
}

// decode refuses unknown and repeated fields.
func decode(file string) (objects, error) {
	strict := serializer.NewCodecFactory(scheme.Scheme, serializer.EnableStrict).UniversalDeserializer()
	var all objects
	for document := range strings.SplitSeq("\n"+file, "\n---\n") {
		if data, err := yaml.YAMLToJSON([]byte(document)); err == nil && string(data) == "null" {
			continue
		}
		object, _, err := strict.Decode([]byte(document), nil, nil)
		if err != nil {
			return nil, err
		}
		object.(meta.Object).SetNamespace(namespace)
		all = append(all, object)
	}
	return all, nil
}

func render(t *testing.T, installed objects, values ...string) objects {
	t.Helper()
	all, err := tryRender("db", installed, values...)
	check(t, err)
	return all
}

// ofType returns the objects of a type.
func ofType[T meta.Object](all objects) []T {
	var found []T
	for _, object := range all {
		if typed, ok := object.(T); ok {
			found = append(found, typed)
		}
	}
	return found
}

// find returns the object of a type with a name, nil if there is none.
func find[T meta.Object](all objects, name string) (found T) {
	for _, object := range ofType[T](all) {
		if object.GetName() == name {
			found = object
		}
	}
	return found
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
