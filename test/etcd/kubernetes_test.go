//go:build kubernetes

package etcd

import (
	"context"
	"errors"
	"strconv"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	upstream "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/utils/clock"
)

// podStore returns Kubernetes' storage layer on an emptied keyspace.
func podStore(t *testing.T, address string) (storage.Interface, *clientv3.Client) {
	c, err := kubernetes.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	_, err = c.KV.Delete(testContext(t), "", clientv3.WithPrefix())
	must(t, err)
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	must(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	codec, versions := apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion), storage.APIObjectVersioner{}
	compactor := etcd3.NewCompactor(c.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	s, err := etcd3.New(c, compactor, codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		"", "/pods/", schema.GroupResource{Resource: "pods"}, upstream.NewPrefixTransformer([]byte("test!"), false),
		etcd3.NewDefaultLeaseManagerConfig(), etcd3.NewDefaultDecoder(codec, versions), versions)
	must(t, err)
	t.Cleanup(s.Close)
	return s, c.Client
}

// TestKubernetesStorage runs tests that Kubernetes exports for its storage back ends.
func TestKubernetesStorage(t *testing.T) {
	address := startQuorate(t, 3).etcd[1]
	var client *clientv3.Client
	compact := func(ctx context.Context, t *testing.T, version string) {
		revision, err := strconv.ParseInt(version, 10, 64)
		must(t, err)
		_, err = client.Compact(ctx, revision)
		must(t, err)
	}
	advance := func(ctx context.Context, t *testing.T) int64 {
		resp, err := client.Put(ctx, "other", "")
		must(t, err)
		return resp.Header.Revision
	}
	for i, test := range []func(context.Context, *testing.T, storage.Interface){
		upstream.RunWatchSemantics, // first, because it replays all history
		upstream.RunTestCreateWithKeyExist, upstream.RunTestGet,
		upstream.RunTestUnconditionalDelete, upstream.RunTestConditionalDelete, upstream.RunTestDeleteWithConflict,
		upstream.RunTestDeleteWithSuggestion, upstream.RunTestDeleteWithSuggestionAndConflict,
		upstream.RunTestDeleteWithSuggestionOfDeletedObject, upstream.RunTestGuaranteedUpdateWithConflict,
		upstream.RunTestGuaranteedUpdateWithSuggestionAndConflict, upstream.RunTestGetListRecursivePrefix,
		upstream.RunTestListPaging, upstream.RunTestNamespaceScopedList,
		upstream.RunTestWatch, upstream.RunTestDeleteTriggerWatch, upstream.RunTestWatchFromNonZero,
		upstream.RunTestDelayedWatchDelivery, upstream.RunTestWatchContextCancel,
		upstream.RunTestWatchDeleteEventObjectHaveLatestRV, upstream.RunTestClusterScopedWatch,
		upstream.RunTestNamespaceScopedWatch, upstream.RunWatchSemanticInitialEventsExtended, upstream.RunWatchListMatchSingle,
		func(ctx context.Context, t *testing.T, s storage.Interface) {
			upstream.RunTestGetListNonRecursive(ctx, t, advance, s)
		},
		func(ctx context.Context, t *testing.T, s storage.Interface) {
			upstream.RunOptionalTestProgressNotify(ctx, t, s, advance)
		},
		func(ctx context.Context, t *testing.T, s storage.Interface) {
			upstream.RunTestListInconsistentContinuation(ctx, t, s, compact)
		},
		func(ctx context.Context, t *testing.T, s storage.Interface) {
			upstream.RunTestWatchFromZero(ctx, t, s, compact)
		},
	} {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			var s storage.Interface
			s, client = podStore(t, address)
			test(t.Context(), t, s)
		})
	}
}
