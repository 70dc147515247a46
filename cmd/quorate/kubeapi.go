package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
)

const (
	kubeTimeout  = 10 * time.Second
	kubeBytesMax = 4 << 20 // of a response
)

// errKubeGone is the answer to a pod whose release is being uninstalled: the object, the role or the
// service account no longer exists.
var errKubeGone = errors.New("the object does not exist, or this pod may not read it")

// kubeAPI reads objects from the API server of the Kubernetes cluster that runs this process.
type kubeAPI struct {
	env lookupEnv
	dir string // of the service account's files
}

func (k *kubeAPI) addTo(cmd *cobra.Command, env lookupEnv) {
	k.env = env
	cmd.Flags().StringVar(&k.dir, "service-account-dir", "/var/run/secrets/kubernetes.io/serviceaccount", "directory with the pod's credentials for Kubernetes")
}

// replicas returns how many pods a StatefulSet of this pod's namespace should have, 0 if it is being
// deleted.
func (k *kubeAPI) replicas(ctx context.Context, set string) (int, error) {
	namespace, err := os.ReadFile(filepath.Join(k.dir, "namespace"))
	if err != nil {
		return 0, err
	}
	var object struct {
		Metadata struct{ DeletionTimestamp string }
		Spec     struct{ Replicas int }
	}
	err = k.get(ctx, "/apis/apps/v1/namespaces/"+strings.TrimSpace(string(namespace))+"/statefulsets/"+url.PathEscape(set), &object)
	if object.Metadata.DeletionTimestamp != "" {
		return 0, err
	}
	return object.Spec.Replicas, err
}

// label returns a label of a machine, which Kubernetes calls a node.
func (k *kubeAPI) label(ctx context.Context, machine, name string) (string, error) {
	var object struct {
		Metadata struct{ Labels map[string]string }
	}
	if err := k.get(ctx, "/api/v1/nodes/"+url.PathEscape(machine), &object); err != nil {
		return "", err
	}
	if object.Metadata.Labels[name] == "" {
		return "", fmt.Errorf("the machine %s has no label %s", machine, name)
	}
	return object.Metadata.Labels[name], nil
}

func (k *kubeAPI) get(ctx context.Context, path string, object any) error {
	host, _ := k.env("KUBERNETES_SERVICE_HOST")
	port, _ := k.env("KUBERNETES_SERVICE_PORT")
	if host == "" || port == "" {
		return errors.New("not in a pod: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")
	}
	token, err := os.ReadFile(filepath.Join(k.dir, "token"))
	if err != nil {
		return err
	}
	trust, err := client.TrustCAFile(filepath.Join(k.dir, "ca.crt"))
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+net.JoinHostPort(host, port)+path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Accept", "application/json")
	once := http.Client{Timeout: kubeTimeout, Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}
	resp, err := once.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(io.LimitReader(resp.Body, kubeBytesMax)).Decode(object)
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("GET %s: %s: %w", path, resp.Status, errKubeGone)
	}
	return fmt.Errorf("GET %s: %s", path, resp.Status)
}
