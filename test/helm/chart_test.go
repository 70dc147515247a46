package helm

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/pki"
)

// everything turns on each part of the chart.
const everything = `
tls: {enabled: true}
zones: {label: topology.kubernetes.io/zone}
etcd: [{keyspace: patroni, port: 2379}]
backup: {enabled: true}
monitoring: {serviceMonitor: true, alerts: true, dashboards: true, labels: {release: prometheus}}
`

// own uses what the operator provides instead.
const own = `
existingSecret: mine
tls: {existingSecret: mine-tls}
zones: {label: "", machines: {m1: a, m2: b, m3: c}, required: false}
backup: {target: "s3://bucket/prod", envSecret: aws, serviceAccountName: backup, extraArgs: [--timeout=5m]}
storage: {className: fast}
image: {pullSecrets: [{name: registry}]}
disruptionBudget: {enabled: false}
extraArgs: ["--allow-origin=https://app.example.com"]
extraEnv: [{name: TZ, value: UTC}]
podLabels: {team: a}
tolerations: [{operator: Exists}]
stopWaitSeconds: 2000000
`

func TestDocumentedValuesAndPlainManifestsDecode(t *testing.T) {
	page, err := os.ReadFile("../../docs/kubernetes.md")
	check(t, err)
	examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(examples) == 0 {
		t.Error("the page has no example")
	}
	for _, example := range examples {
		render(t, nil, example[1])
	}
	for _, name := range []string{"quorate.yaml", "backup.yaml"} {
		manifest, err := os.ReadFile("../../deploy/kubernetes/" + name)
		check(t, err)
		_, err = decode(string(manifest))
		check(t, err)
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	for _, values := range []string{
		"replicas: 5", "nodes: 0", "nodes: five", "nodes: null", "storage: {size: 20GB}", "tls: {enable: true}", "initial: {replicationFactor: 8}",
		"etcd: [{keyspace: a, port: 7001}]", "etcd: [{port: 2379}]", "zones: {label: a, machines: {m: z}}", "backup: {target: /backup}",
	} {
		if _, err := tryRender("db", nil, values); err == nil {
			t.Errorf("%s is accepted", values)
		}
	}
}

func TestLongReleaseNamesFit(t *testing.T) {
	all, err := tryRender(strings.Repeat("a.", 26)+"b", nil, everything)
	check(t, err)
	names := []string{ofType[*apps.StatefulSet](all)[0].Name + "-0123456789", ofType[*batch.CronJob](all)[0].Name + "-0123456789"} // as labels of pods
	for _, service := range ofType[*core.Service](all) {
		names = append(names, service.Name)
	}
	for _, name := range names {
		if problems := validation.IsDNS1035Label(name); len(problems) > 0 {
			t.Errorf("%s: %v", name, problems)
		}
	}
}

// A job's pod behind a service would get requests, and would count in the disruption budget.
func TestSelectorsMatchOnlyNodes(t *testing.T) {
	all := render(t, nil, everything)
	selectors := []map[string]string{find[*policy.PodDisruptionBudget](all, setName).Spec.Selector.MatchLabels}
	for _, service := range ofType[*core.Service](all) {
		selectors = append(selectors, service.Spec.Selector)
	}
	others := []meta.ObjectMeta{ofType[*batch.CronJob](all)[0].Spec.JobTemplate.Spec.Template.ObjectMeta}
	for _, job := range ofType[*batch.Job](all) {
		others = append(others, job.Spec.Template.ObjectMeta)
	}
	for _, selector := range selectors {
		matches := labels.SelectorFromSet(selector).Matches
		if !matches(labels.Set(find[*apps.StatefulSet](all, setName).Spec.Template.Labels)) {
			t.Errorf("%v misses the nodes", selector)
		}
		for _, pod := range others {
			if matches(labels.Set(pod.Labels)) {
				t.Errorf("%v matches a job", selector)
			}
		}
	}
	scraped := labels.SelectorFromSet(find[*monitoring.ServiceMonitor](all, setName).Spec.Selector.MatchLabels)
	for _, service := range ofType[*core.Service](all) {
		if scraped.Matches(labels.Set(service.Labels)) != service.Spec.PublishNotReadyAddresses {
			t.Errorf("Prometheus must scrape the headless service alone: %s", service.Name)
		}
	}
}

func TestGeneratedSecretsAreValid(t *testing.T) {
	seen := map[string]bool{}
	for range 20 { // the encodings depend on random bytes
		for name, data := range find[*core.Secret](render(t, nil), setName).Data {
			_, _, token := access.Parse(string(data))
			if _, err := pki.ParseSecret(string(data)); name == "cluster-secret" && err != nil || name != "cluster-secret" && !token || seen[string(data)] {
				t.Fatalf("%s: %q: %v", name, data, err)
			}
			seen[string(data)] = true
		}
	}
}

func TestUpgradesKeepSecretsAndPods(t *testing.T) {
	first := render(t, nil, everything)
	second := render(t, first, everything, "nodes: 7")
	if !reflect.DeepEqual(ofType[*core.Secret](first), ofType[*core.Secret](second)) {
		t.Error("an upgrade changes the secrets")
	}
	if !reflect.DeepEqual(find[*apps.StatefulSet](first, setName).Spec.Template, find[*apps.StatefulSet](second, setName).Spec.Template) {
		t.Error("scaling restarts the pods")
	}

	before, after := find[*core.Secret](first, setName+"-tls").Data, find[*core.Secret](render(t, first, everything, "tls: {hosts: [db.example]}"), setName+"-tls").Data
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(before["ca.crt"])
	block, _ := pem.Decode(after["tls.crt"])
	cert, err := x509.ParseCertificate(block.Bytes)
	check(t, err)
	for _, host := range []string{"db.example", setName, setName + ".prod.svc.cluster.local", setName + "-6." + setName + "-nodes.prod.svc.cluster.local"} {
		if _, err := cert.Verify(x509.VerifyOptions{DNSName: host, Roots: roots}); err != nil {
			t.Error(err)
		}
	}
}

func TestOwnSecretsAndZones(t *testing.T) {
	all := render(t, nil, everything, own)
	if n := len(ofType[*core.Secret](all)) + len(ofType[*core.PersistentVolumeClaim](all)) + len(ofType[*policy.PodDisruptionBudget](all)); n > 0 {
		t.Errorf("%d objects that the values replace", n)
	}
	text, err := json.Marshal(all)
	check(t, err)
	for _, want := range []string{`"secretName":"mine"`, `"secretName":"mine-tls"`, `"--zones=m2=b"`, `"--wait=2000000s"`, `"storageClassName":"fast"`} {
		if !bytes.Contains(text, []byte(want)) {
			t.Errorf("%s is missing", want)
		}
	}
}

func TestAlertsAndDashboardsAreThoseOfDeploy(t *testing.T) {
	all := render(t, nil, everything)
	var alerts []byte
	files, _ := filepath.Glob("../../deploy/prometheus/rules/*.yml")
	for _, file := range files {
		data, err := os.ReadFile(file)
		check(t, err)
		alerts = append(alerts, data...)
	}
	rendered := 0
	for _, group := range find[*monitoring.PrometheusRule](all, setName).Spec.Groups {
		for _, rule := range group.Rules {
			if rule.Alert != "" {
				rendered++
			}
		}
	}
	if want := bytes.Count(alerts, []byte("- alert: ")); rendered != want || want == 0 {
		t.Errorf("%d alerts, want %d", rendered, want)
	}
	for _, name := range []string{"overview", "shards"} {
		want, err := os.ReadFile("../../deploy/grafana/dashboards/" + name + ".json")
		check(t, err)
		if find[*core.ConfigMap](all, setName+"-"+name).Data["quorate-"+name+".json"] != string(want) {
			t.Errorf("the dashboard %s differs", name)
		}
	}
}

// A hook runs before the upgrade creates its objects. Its pod would wait for ever for a missing secret.
func TestUpgradeThatTurnsOnTLSCanRunItsHook(t *testing.T) {
	before := render(t, nil)
	hook := find[*batch.Job](render(t, before, everything), setName+"-shrink")
	for _, source := range hook.Spec.Template.Spec.Volumes[0].Projected.Sources {
		if s := source.Secret; find[*core.Secret](before, s.Name) == nil && (s.Optional == nil || !*s.Optional) {
			t.Errorf("the hook needs the secret %s", s.Name)
		}
	}
}
