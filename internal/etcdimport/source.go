package etcdimport

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// callTimeout bounds one request to etcd.
const callTimeout = 2 * time.Minute

// Source is a member of an etcd cluster. It is read through etcd's JSON routes.
type Source struct {
	URL            string
	HTTP           *http.Client
	User, Password string // User "" = etcd has no authentication

	token string
}

// The parts of etcd's messages that an import reads.
type (
	keyValue struct {
		Key            []byte `json:"key"`
		Value          []byte `json:"value"`
		CreateRevision int64  `json:"create_revision,string"`
		ModRevision    int64  `json:"mod_revision,string"`
		Version        int64  `json:"version,string"`
		Lease          int64  `json:"lease,string"`
	}
	page struct {
		Header struct {
			Revision int64 `json:"revision,string"` // the present one, whatever was read
		} `json:"header"`
		KVs  []keyValue `json:"kvs"`
		More bool       `json:"more"`
	}
	event struct {
		Type     string   `json:"type"`
		KV       keyValue `json:"kv"`
		Previous keyValue `json:"prev_kv"`
	}
)

// As a key this is the least one, and as the end of a range it means that there is none.
var unbounded = []byte{0}

// call sends a request and passes the response to read. It signs in if it has no valid token.
func (s *Source) call(ctx context.Context, route string, request map[string]any, read func(*json.Decoder) error) error {
	if s.User == "" || s.token != "" {
		if status, err := s.send(ctx, route, request, read); status != http.StatusUnauthorized || s.User == "" {
			return err
		}
	}
	var signed struct{ Token string }
	s.token = ""
	if _, err := s.send(ctx, "auth/authenticate", map[string]any{"name": s.User, "password": s.Password}, into(&signed)); err != nil {
		return err
	}
	s.token = signed.Token
	_, err := s.send(ctx, route, request, read)
	return err
}

func into(v any) func(*json.Decoder) error { return func(d *json.Decoder) error { return d.Decode(v) } }

func (s *Source) send(ctx context.Context, route string, request map[string]any, read func(*json.Decoder) error) (status int, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("etcd, /v3/%s: %w", route, err)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := json.Marshal(request)
	if err != nil {
		return 0, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(s.URL, "/")+"/v3/"+route, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Content-Type", "application/json")
	if s.token != "" {
		r.Header.Set("Authorization", s.token)
	}
	resp, err := s.HTTP.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 300))
		return resp.StatusCode, fmt.Errorf("status %d: %q", resp.StatusCode, bytes.TrimSpace(text))
	}
	return resp.StatusCode, read(json.NewDecoder(resp.Body))
}

// page reads keys from start on, at a revision; 0 = the present one.
func (s *Source) page(ctx context.Context, start []byte, revision int64, limit int) (p page, err error) {
	err = s.call(ctx, "kv/range", map[string]any{"key": start, "range_end": unbounded, "revision": revision, "limit": limit}, into(&p))
	if err == nil && (p.Header.Revision == 0 || p.More && len(p.KVs) == 0) {
		err = fmt.Errorf("the response of %s is not one of etcd", s.URL)
	}
	return p, err
}

// leases returns the TTL with which each lease was granted.
func (s *Source) leases(ctx context.Context) (map[int64]time.Duration, error) {
	var list struct {
		Leases []struct {
			ID int64 `json:"ID,string"`
		}
	}
	if err := s.call(ctx, "lease/leases", map[string]any{}, into(&list)); err != nil {
		return nil, err
	}
	ttls := map[int64]time.Duration{}
	for _, l := range list.Leases {
		var got struct {
			Granted int64 `json:"grantedTTL,string"` // 0 if it has expired since
		}
		if err := s.call(ctx, "lease/timetolive", map[string]any{"ID": fmt.Sprint(l.ID)}, into(&got)); err != nil {
			return nil, err
		}
		if got.Granted > 0 {
			ttls[l.ID] = time.Duration(got.Granted) * time.Second
		}
	}
	return ttls, nil
}

// checkQuiet returns an error if the revisions above after, up to through, have done anything but
// delete keys that had a lease.
func (s *Source) checkQuiet(ctx context.Context, after, through int64) error {
	if through <= after {
		return nil
	}
	watch := map[string]any{"key": unbounded, "range_end": unbounded, "start_revision": after + 1, "prev_kv": true}
	return s.call(ctx, "watch", map[string]any{"create_request": watch}, func(d *json.Decoder) error {
		for after < through { // every revision has an event
			var message struct {
				Error  json.RawMessage
				Result struct {
					Canceled bool
					Events   []event
				}
			}
			if err := d.Decode(&message); err != nil {
				return err
			}
			if message.Error != nil || message.Result.Canceled {
				return fmt.Errorf("%w, and the changes after revision %d cannot be read", ErrChanged, after)
			}
			for _, e := range message.Result.Events {
				if after = e.KV.ModRevision; e.Type != "DELETE" || e.Previous.Lease == 0 {
					return fmt.Errorf("%w: key %q at revision %d", ErrChanged, e.KV.Key, after)
				}
			}
		}
		return nil
	})
}
