//go:build kubernetes

package etcd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	servertesting "k8s.io/apiextensions-apiserver/pkg/cmd/server/testing"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
)

// noCluster configures the main API server, to which this one would delegate. Nothing listens there.
const noCluster = `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
"clusters": [{"name": "c", "cluster": {"server": "http://%s"}}], "contexts": [{"name": "c", "context": {"cluster": "c"}}]}`

func TestAPIServerOutlivesANode(t *testing.T) {
	c, ctx := startQuorate(t, 3), t.Context()
	if _, file, _, _ := runtime.Caller(0); !filepath.IsAbs(file) {
		// With -trimpath, the test server needs to be told where its module is.
		cache, err := exec.Command("go", "env", "GOMODCACHE").Output()
		must(t, err)
		t.Setenv("TEST_SRCDIR", strings.TrimSpace(string(cache)))
		t.Setenv("TEST_WORKSPACE", ".")
	}
	config := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(config, fmt.Appendf(nil, noCluster, local(ports())), 0o600))
	server, err := servertesting.StartTestServer(t, nil, []string{
		fmt.Sprintf("--etcd-servers=http://%s,http://%s,http://%s", c.etcd[0], c.etcd[1], c.etcd[2]),
		"--kubeconfig", config, "--authentication-kubeconfig", config, "--authorization-kubeconfig", config,
		"--authentication-skip-lookup", "--enable-priority-and-fairness=false", "--disable-admission-plugins",
		"NamespaceLifecycle,MutatingAdmissionWebhook,ValidatingAdmissionWebhook,ValidatingAdmissionPolicy,MutatingAdmissionPolicy",
	}, nil)
	must(t, err)
	defer server.TearDownFn()
	_, err = clientset.NewForConfigOrDie(server.ClientConfig).ApiextensionsV1().CustomResourceDefinitions().Create(ctx, &apiextensions.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: "things.example.com"},
		Spec: apiextensions.CustomResourceDefinitionSpec{
			Group: "example.com", Scope: apiextensions.ClusterScoped, Names: apiextensions.CustomResourceDefinitionNames{Plural: "things", Kind: "Thing"},
			Versions: []apiextensions.CustomResourceDefinitionVersion{{
				Name: "v1", Served: true, Storage: true,
				Schema: &apiextensions.CustomResourceValidation{OpenAPIV3Schema: &apiextensions.JSONSchemaProps{Type: "object"}},
			}},
		},
	}, metav1.CreateOptions{})
	must(t, err)

	things := dynamic.NewForConfigOrDie(server.ClientConfig).Resource(schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "things"})
	var list *unstructured.UnstructuredList
	relist := func() (err error) {
		list, err = things.List(ctx, metav1.ListOptions{})
		return err
	}
	eventually(t, "list", relist)
	var events watch.Interface
	eventually(t, "watch", func() (err error) {
		events, err = things.Watch(testContext(t), metav1.ListOptions{ResourceVersion: list.GetResourceVersion()})
		return err
	})
	defer events.Stop()
	const count = 40
	for i := range count {
		if i == count/2 {
			must(t, c.Kill(c.leader(t)))
		}
		name := fmt.Sprint("thing", i)
		eventually(t, "create "+name, func() error {
			thing := map[string]any{"apiVersion": "example.com/v1", "kind": "Thing", "metadata": map[string]any{"name": name}}
			if _, err := things.Create(ctx, &unstructured.Unstructured{Object: thing}, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
				return err
			}
			return nil
		})
		if e := <-events.ResultChan(); e.Type != watch.Added || e.Object.(*unstructured.Unstructured).GetName() != name {
			t.Fatalf("after creating %s the watch has %v", name, e)
		}
	}
	if eventually(t, "list", relist); len(list.Items) != count {
		t.Errorf("the list has %d things, want %d", len(list.Items), count)
	}
}
