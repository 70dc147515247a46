package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
)

const maintenance = `<html><body>Back soon. <a href="/status">Status</a></body></html>`

func status(code int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	}
}

func s3Error(code int, name string) http.HandlerFunc {
	return status(code, "<Error><Code>"+name+"</Code></Error>")
}

func hang(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

// TestTransientFailures lets the first attempt of each kind of request fail, also as the very first
// request to a target.
func TestTransientFailures(t *testing.T) {
	half := func(w http.ResponseWriter) {
		w.Header().Set("Content-Length", "100")
		w.WriteHeader(http.StatusOK)
		_ = http.NewResponseController(w).Flush()
	}
	failures := map[string]http.HandlerFunc{
		"slow down":   s3Error(http.StatusServiceUnavailable, "SlowDown"),
		"too many":    status(http.StatusTooManyRequests, ""),
		"bad gateway": status(http.StatusBadGateway, maintenance),
		"timeout":     status(http.StatusRequestTimeout, ""),
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, r.RequestURI, http.StatusTemporaryRedirect)
		},
		"reset":         func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"no response":   hang,
		"body ends":     func(w http.ResponseWriter, _ *http.Request) { half(w) },
		"body stalls":   func(w http.ResponseWriter, r *http.Request) { half(w); hang(w, r) },
		"bucket's time": s3Error(http.StatusBadRequest, "RequestTimeout"),
	}
	for failure, fail := range failures {
		for kind, f := range kinds() {
			if f.dav || failure == "bucket's time" && f.secret == "" {
				continue
			}
			t.Run(kind+"/"+failure, func(t *testing.T) {
				target, r := f.start(t)
				if failure == "no response" || failure == "body stalls" {
					r.stall = 200 * time.Millisecond
					r.works.Store(true) // on a busy machine, other attempts may stall too
				}
				var armed atomic.Bool
				f.set(func(w http.ResponseWriter, r *http.Request) bool {
					// A bucket's response to a write has no body that could fail.
					if strings.HasPrefix(failure, "body") && r.Method != http.MethodGet || !armed.Swap(false) {
						return false
					}
					fail(w, r)
					return true
				})
				armed.Store(true)
				if err := target.Put(t.Context(), "base/"+someName, []byte("data")); err != nil {
					t.Fatal(err)
				}
				armed.Store(true)
				if data, err := target.Get(t.Context(), "base/"+someName); err != nil || string(data) != "data" {
					t.Fatalf("%q, %v", data, err)
				}
				armed.Store(true)
				if names, err := target.List(t.Context(), "base"); err != nil || !slices.Equal(names, []string{someName}) {
					t.Fatalf("%q, %v", names, err)
				}
				armed.Store(true)
				if err := target.Delete(t.Context(), "base/"+someName); err != nil {
					t.Fatal(err)
				}
				if _, err := target.Get(t.Context(), "base/"+someName); !errors.Is(err, fs.ErrNotExist) {
					t.Fatalf("after Delete: %v", err)
				}
			})
		}
	}
}

const someName = "00000000000000000007-A-0001.zst"

// TestLastingFailures: an outage is waited for only at a target that has worked, and a refusal never.
func TestLastingFailures(t *testing.T) {
	for kind, f := range kinds() {
		t.Run(kind, func(t *testing.T) {
			target, _ := f.start(t)
			failing := func(times int64, fail http.HandlerFunc) error {
				var asked atomic.Int64
				f.set(func(w http.ResponseWriter, r *http.Request) bool {
					if asked.Add(1) > times {
						return false
					}
					fail(w, r)
					return true
				})
				return target.Put(t.Context(), "base/"+someName, nil)
			}
			down := status(http.StatusServiceUnavailable, "")
			if err := failing(30, down); err == nil {
				t.Error("waited for a target that has never worked")
			}
			if err := errors.Join(failing(0, down), failing(30, down)); err != nil {
				t.Error(err)
			}
			if err := failing(1, s3Error(http.StatusForbidden, "AccessDenied")); err == nil || !strings.Contains(err.Error(), "403") {
				t.Errorf("a refusal: %v", err)
			}
			if err := failing(1, status(http.StatusRequestEntityTooLarge, "")); f.secret == "" && !strings.Contains(fmt.Sprint(err), "client_max_body_size") {
				t.Errorf("a file that is too large: %v", err)
			}
		})
	}
}

// TestServersWithoutWebDAV answers PROPFIND as servers do that do not know it.
func TestServersWithoutWebDAV(t *testing.T) {
	for _, code := range []int{200, 400, 403, 404, 405, 501} {
		f := &files{}
		target, _ := f.start(t)
		var asked atomic.Int64
		f.set(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == "PROPFIND" {
				asked.Add(1)
				w.WriteHeader(code)
			}
			return r.Method == "PROPFIND"
		})
		err := target.Put(t.Context(), "base/"+someName, nil)
		names, listErr := target.List(t.Context(), "base")
		if err = errors.Join(err, listErr); err != nil || !slices.Equal(names, []string{someName}) || asked.Load() != 1 {
			t.Errorf("%d: %q after %d PROPFINDs, %v", code, names, asked.Load(), err)
		}
	}
}

// TestListsThatAreCutOff ends the response to a list at every byte. No shorter list is returned.
func TestListsThatAreCutOff(t *testing.T) {
	for kind, f := range kinds() {
		t.Run(kind, func(t *testing.T) {
			target, r := f.start(t)
			r.patience = 0
			want := []string{someName, strings.Replace(someName, "7", "8", 1)}
			for _, name := range want {
				if err := target.Put(t.Context(), "changes/"+name, nil); err != nil {
					t.Fatal(err)
				}
			}
			var length, whole atomic.Int64
			f.set(func(w http.ResponseWriter, r *http.Request) bool {
				rec := httptest.NewRecorder()
				f.answer(rec, r)
				whole.Store(int64(rec.Body.Len()))
				status(rec.Code, rec.Body.String()[:min(length.Load(), whole.Load())])(w, r)
				return true
			})
			for length.Store(1); ; length.Add(1) {
				names, err := target.List(t.Context(), "changes")
				complete := length.Load() >= whole.Load()
				if (err == nil || complete) && !slices.Equal(names, want) {
					t.Fatalf("%d of %d bytes: %q, %v", length.Load(), whole.Load(), names, err)
				}
				if complete {
					return
				}
			}
		})
	}
}

// TestResponsesThatAreNoWholeList: each would make a restore choose an older state.
func TestResponsesThatAreNoWholeList(t *testing.T) {
	bucketPage := func(fields string) http.HandlerFunc {
		return status(http.StatusOK, "<ListBucketResult><Contents><Key>k</Key></Contents>"+fields+"</ListBucketResult>")
	}
	for name, c := range map[string]struct {
		kind     string
		response http.HandlerFunc
	}{
		"a page for a bucket":    {"bucket", status(http.StatusOK, maintenance)},
		"nothing for a bucket":   {"bucket", status(http.StatusOK, "")},
		"an error with 200":      {"bucket", s3Error(http.StatusOK, "InternalError")},
		"no such bucket":         {"bucket", s3Error(http.StatusNotFound, "NoSuchBucket")},
		"no token":               {"bucket", bucketPage("<IsTruncated>true</IsTruncated>")},
		"the same token":         {"bucket", bucketPage("<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>")},
		"too few keys":           {"bucket", bucketPage("<IsTruncated>false</IsTruncated><KeyCount>2</KeyCount>")},
		"a page for WebDAV":      {"WebDAV", status(http.StatusMultiStatus, maintenance)},
		"WebDAV's limit":         {"WebDAV", status(http.StatusMultiStatus, "<multistatus><response><href>/p/</href><status>HTTP/1.1 507 Insufficient Storage</status></response></multistatus>")},
		"a maintenance page":     {"pages", status(http.StatusOK, maintenance)},
		"an application":         {"pages", status(http.StatusOK, `<html><script src="app.js"></script></html>`)},
		"a list in JSON":         {"pages", status(http.StatusOK, `[{"name":"/changes/`+someName+`"}]`)},
		"the first of two pages": {"pages", status(http.StatusOK, `<a href="`+someName+`">x</a><a rel="next" href="?page=2">more</a>`)},
		"a login":                {"pages", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/login/", http.StatusFound) }},
	} {
		t.Run(name, func(t *testing.T) {
			f := kinds()[c.kind]
			target, r := f.start(t)
			r.patience = 0
			f.set(func(w http.ResponseWriter, r *http.Request) bool { c.response(w, r); return true })
			if names, err := target.List(t.Context(), "changes"); err == nil {
				t.Errorf("listed %q", names)
			}
		})
	}
}

func TestPagesOfEmptyDirectories(t *testing.T) {
	server := httptest.NewServer(http.FileServer(http.Dir(t.TempDir())))
	defer server.Close()
	resp, err := http.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	goPage, _ := io.ReadAll(resp.Body)
	for _, page := range []string{
		"",
		string(goPage),
		`<html><body><h1>Index</h1><hr><pre><a href="../">../</a></pre><hr></body></html>`,
		`<html><body><h1>Directory listing for /p/changes/</h1><ul></ul></body></html>`,
	} {
		if names, err := pageNames([]byte(page), "changes"); err != nil || len(names) > 0 {
			t.Errorf("%q: %q, %v", page, names, err)
		}
	}
}

// TestPageInPlaceOfAFile: a follower removes a damaged file of changes, but not one that the server
// merely fails to send.
func TestPageInPlaceOfAFile(t *testing.T) {
	for kind, f := range kinds() {
		t.Run(kind, func(t *testing.T) {
			target, _ := f.start(t)
			c := newCluster(t)
			c.archive(t, target, "k")
			f.mu.Lock()
			before := maps.Clone(f.content)
			f.mu.Unlock()
			f.set(func(w http.ResponseWriter, r *http.Request) bool {
				file := r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/changes/0")
				if file {
					status(http.StatusOK, maintenance)(w, r)
				}
				return file
			})
			follower := &follower{client: c.Client, target: target, cluster: "memory", Following: Following{Log: func(string) {}}}
			if err := follower.resume(t.Context()); err == nil || !strings.Contains(err.Error(), "web page") {
				t.Errorf("resumed: %v", err)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			for name := range before {
				if f.content[name] == nil && strings.Contains(name, "/changes/") {
					t.Errorf("%s was removed", name)
				}
			}
		})
	}
}

// TestProfile takes keys and region from the files of AWS's tools.
func TestProfile(t *testing.T) {
	f := &files{secret: "secret"}
	address, config := f.serve(t), filepath.Join(t.TempDir(), "config")
	t.Setenv("AWS_ENDPOINT_URL", address)
	target, err := OpenTarget("s3://bucket", os.Getenv)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := target.List(t.Context(), "base"); err == nil || !strings.Contains(err.Error(), "no credentials") {
		t.Errorf("without credentials: %v", err)
	}

	write(t, config, []byte("[profile backup]\nregion = eu-west-9\naws_access_key_id = KEY\naws_secret_access_key = secret\n"))
	t.Setenv("AWS_CONFIG_FILE", config)
	t.Setenv("AWS_PROFILE", "backup")
	if target, err = OpenTarget("s3://bucket", os.Getenv); err != nil {
		t.Fatal(err)
	}
	c := newCluster(t)
	c.put(t, "k", "v", client.PutOptions{})
	if b, err := Write(t.Context(), c.Client, target, &Progress{}); err != nil || b.Keys != 1 {
		t.Errorf("%+v, %v", b, err)
	}
}
