package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

// plainSession is a bench.Session with one HTTP connection, as in a program without a client library. It
// discards the bodies of responses, so that thousands of sessions leave CPU time for the nodes.
type plainSession struct {
	endpoint string
	client   *http.Client
}

func newPlainSession(endpoint string) plainSession {
	return plainSession{endpoint, &http.Client{Transport: &http.Transport{}}}
}

func (s plainSession) Put(ctx context.Context, key string, value []byte) error {
	return s.do(ctx, http.MethodPut, "/v1/kv/"+url.PathEscape(key), value)
}

// Get is always linearizable, and returns an error for a missing key.
func (s plainSession) Get(ctx context.Context, key string, _ bool) (bool, error) {
	err := s.do(ctx, http.MethodGet, "/v1/kv/"+url.PathEscape(key), nil)
	return err == nil, err
}

// Scan does not count the items.
func (s plainSession) Scan(ctx context.Context, start string, limit int) (int, error) {
	return 0, s.do(ctx, http.MethodGet, fmt.Sprintf("/v1/kv?start=%s&limit=%d", url.QueryEscape(start), limit), nil)
}

func (s plainSession) Txn(ctx context.Context, keys []string, value []byte) error {
	var ops []map[string]any
	for _, key := range keys {
		ops = append(ops, map[string]any{"op": "put", "key": key, "value_b64": value})
	}
	body, err := json.Marshal(map[string]any{"then": ops})
	if err != nil {
		return err
	}
	return s.do(ctx, http.MethodPost, "/v1/txn", body)
}

func (s plainSession) Close() error {
	s.client.CloseIdleConnections()
	return nil
}

func (s plainSession) do(ctx context.Context, method, target string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, method, s.endpoint+target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err = io.Copy(io.Discard, resp.Body); err == nil && resp.StatusCode >= http.StatusBadRequest {
		err = errors.New(resp.Status)
	}
	return err
}
