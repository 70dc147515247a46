package server

import "testing"

func TestEtcdFlags(t *testing.T) {
	for _, c := range []struct {
		etcd  Etcd
		valid bool
	}{
		{Etcd{}, true},
		{Etcd{Listen: []string{"a=127.0.0.1:1", "b=127.0.0.1:2"}}, true},
		{Etcd{Listen: []string{"a=0.0.0.0:1"}, Advertise: []string{"a=n1:1"}}, true},
		{Etcd{Listen: []string{"a=0.0.0.0:1"}, Advertise: []string{"a=n1:1", "a=n2:1"}}, false},
		{Etcd{Listen: []string{"a=0.0.0.0:1"}}, false},
		{Etcd{Listen: []string{"127.0.0.1:1"}}, false},
		{Etcd{Listen: []string{"a=127.0.0.1:1", "a=127.0.0.1:2"}}, false},
		{Etcd{Listen: []string{"a=127.0.0.1:1"}, Advertise: []string{"b=n1:1"}}, false},
	} {
		if err := c.etcd.validate(); (err == nil) != c.valid {
			t.Errorf("%v: %v", c.etcd, err)
		}
	}
	if (Config{Etcd: Etcd{Listen: []string{"a=0.0.0.0:1"}}}).validateExposure() == nil {
		t.Error("a port beyond loopback needs no tokens")
	}
}
