package backup

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
)

// files is a web server that stores what it gets.
type files struct {
	t       *testing.T
	dav     bool   // has PROPFIND, and wants directories to be created
	secret  string // of a bucket; "" = it is none
	mu      sync.Mutex
	content map[string][]byte
	dirs    map[string]bool
	asked   int
	flaky   bool // every 50th request fails
	// intercept may answer in the server's place. It runs without the lock.
	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

// kinds returns a server of each kind.
func kinds() map[string]*files {
	return map[string]*files{"WebDAV": {dav: true}, "pages": {}, "bucket": {secret: "secret"}}
}

// isolateAWS keeps the SDK from using this machine's configuration or its metadata service.
func isolateAWS(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
}

// serve starts the server, and returns its address.
func (f *files) serve(t *testing.T) string {
	isolateAWS(t)
	f.t, f.content, f.dirs = t, map[string][]byte{}, map[string]bool{}
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	return server.URL
}

// start starts the server, and returns a target on it that retries without long pauses.
func (f *files) start(t *testing.T) (Target, *remote) {
	t.Helper()
	address := f.serve(t)
	env := map[string]string{"QUORATE_BACKUP_PASSWORD": "secret"}
	at := strings.Replace(address, "http://", "http://ada@", 1) + "/a b+c"
	if f.secret != "" {
		at = "s3://bucket/a b+c=/d"
		env = map[string]string{"AWS_ACCESS_KEY_ID": "KEY", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "eu-west-9", "AWS_ENDPOINT_URL": address}
	}
	target, err := OpenTarget(at, func(name string) string { return env[name] })
	if err != nil {
		t.Fatal(err)
	}
	var r *remote
	switch target := target.(type) {
	case *web:
		r = target.remote
	case *bucket:
		r = target.remote
	}
	r.pause = time.Millisecond
	return target, r
}

func (f *files) set(intercept func(http.ResponseWriter, *http.Request) bool) {
	f.intercept.Store(&intercept)
}

func (f *files) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if intercept := f.intercept.Load(); intercept == nil || !(*intercept)(w, r) {
		f.answer(w, r)
	}
}

func (f *files) answer(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	if f.asked++; err != nil || f.flaky && f.asked%50 == 0 {
		http.Error(w, "busy", http.StatusServiceUnavailable)
		return
	}
	if f.secret != "" {
		f.checkSignature(r, body)
	} else if user, password, _ := r.BasicAuth(); user != "ada" || password != "secret" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	name := r.URL.Path
	switch content, ok := f.content[name]; {
	case r.Method == http.MethodPut && f.dav && !f.dirs[path.Dir(name)]:
		w.WriteHeader(http.StatusConflict)
	case r.Method == http.MethodPut:
		f.content[name] = body
		w.WriteHeader(http.StatusCreated)
	case r.Method == "MKCOL" && f.dav && (f.dirs[path.Dir(path.Clean(name))] || path.Dir(path.Clean(name)) == "/"):
		f.dirs[path.Clean(name)] = true
	case r.Method == http.MethodDelete:
		delete(f.content, name)
		w.WriteHeader(http.StatusNoContent)
	case r.Method == "PROPFIND" && f.dav && f.dirs[path.Clean(name)]:
		w.WriteHeader(http.StatusMultiStatus)
		f.list(w, name, `<?xml version="1.0"?><D:multistatus xmlns:D="DAV:">`, "<D:response><D:href>%s</D:href></D:response>\n", "</D:multistatus>")
	case r.Method == http.MethodGet && r.URL.Query().Get("list-type") == "2":
		f.listBucket(w, r)
	case r.Method == http.MethodGet && ok:
		_, _ = w.Write(content)
	case r.Method == http.MethodGet && strings.HasSuffix(name, "/") && !f.dav && f.secret == "":
		f.list(w, name, "<html><body><pre>", `<a href="%s">a name that is cut..&gt;</a>`+"\n", "</pre></body></html>")
	case r.Method == http.MethodGet || r.Method == "PROPFIND" && f.dav:
		w.WriteHeader(http.StatusNotFound)
	default:
		w.WriteHeader(http.StatusMethodNotAllowed)
	}
}

func (f *files) list(w io.Writer, dir, head, format, tail string) {
	fmt.Fprintf(w, head+format, (&url.URL{Path: dir}).EscapedPath())
	defer fmt.Fprint(w, tail)
	for name := range f.content {
		if strings.HasPrefix(name, dir) {
			fmt.Fprintf(w, format, (&url.URL{Path: name}).EscapedPath())
		}
	}
}

// listBucket returns three names at a time.
func (f *files) listBucket(w io.Writer, r *http.Request) {
	q := r.URL.Query()
	type key struct{ Key string }
	page := struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		Contents              []key
		NextContinuationToken string
	}{}
	for _, name := range slices.Sorted(maps.Keys(f.content)) {
		name = strings.TrimPrefix(name, r.URL.Path+"/")
		if !strings.HasPrefix(name, q.Get("prefix")) || name <= q.Get("continuation-token") {
			continue
		}
		if len(page.Contents) == 3 {
			page.IsTruncated, page.NextContinuationToken = true, page.Contents[2].Key
			break
		}
		page.Contents = append(page.Contents, key{name})
	}
	_ = xml.NewEncoder(w).Encode(page)
}

var authorization = regexp.MustCompile(`^AWS4-HMAC-SHA256 Credential=KEY/(\d{8}/eu-west-9/s3/aws4_request), SignedHeaders=([a-z0-9;-]+), Signature=([0-9a-f]{64})$`)

// checkSignature computes the signature from what has arrived, as AWS documents it.
func (f *files) checkSignature(r *http.Request, body []byte) {
	auth := authorization.FindStringSubmatch(r.Header.Get("Authorization"))
	if auth == nil || r.Header.Get("X-Amz-Content-Sha256") != sumOf(body) {
		f.t.Errorf("%s %s with headers %v", r.Method, r.URL, r.Header)
		return
	}
	// Object Lock requires a checksum, and many stores refuse those in trailers.
	if sum := md5.Sum(body); r.Method == http.MethodPut &&
		(r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) || r.Header.Get("X-Amz-Trailer") != "") {
		f.t.Errorf("PUT %s with headers %v", r.URL, r.Header)
	}
	escape := func(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
	var query []string
	for name, values := range r.URL.Query() {
		query = append(query, escape(name)+"="+escape(values[0]))
	}
	slices.Sort(query)
	canonical := r.Method + "\n" + strings.ReplaceAll(escape(r.URL.Path), "%2F", "/") + "\n" + strings.Join(query, "&") + "\n"
	for _, name := range strings.Split(auth[2], ";") {
		value := r.Header.Get(name)
		switch name {
		case "host":
			value = r.Host
		case "content-length":
			value = fmt.Sprint(r.ContentLength)
		}
		canonical += name + ":" + value + "\n"
	}
	canonical += "\n" + auth[2] + "\n" + sumOf(body)
	key := []byte("AWS4" + f.secret)
	sign := func(text string) []byte {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(text))
		return mac.Sum(nil)
	}
	for _, part := range strings.Split(auth[1], "/") {
		key = sign(part)
	}
	text := "AWS4-HMAC-SHA256\n" + r.Header.Get("X-Amz-Date") + "\n" + auth[1] + "\n" + sumOf([]byte(canonical))
	if got := hex.EncodeToString(sign(text)); got != auth[3] {
		f.t.Errorf("%s %s has a wrong signature", r.Method, r.URL)
	}
}

// TestRemoteTargets follows a cluster into servers that fail now and then, and restores it.
func TestRemoteTargets(t *testing.T) {
	for name, f := range kinds() {
		t.Run(name, func(t *testing.T) {
			f.flaky = true
			target, _ := f.start(t)
			if strings.Contains(target.String(), "secret") {
				t.Errorf("%s names the password", target)
			}
			if _, err := Open(t.Context(), target, 0); err == nil || !strings.Contains(err.Error(), "no complete backup") {
				t.Fatalf("an empty target: %v", err)
			}
			c := newCluster(t)
			c.put(t, "a", "1", client.PutOptions{})
			stop := c.follow(t, target, Following{})
			c.await(t, target)
			for i := range 10 {
				c.put(t, fmt.Sprint(i), "", client.PutOptions{})
				c.await(t, target)
			}
			stop()
			b, err := Open(t.Context(), target, 0)
			if err != nil {
				t.Fatal(err)
			}
			to := newCluster(t)
			if got, err := b.Restore(t.Context(), to.Client, Order{}, &Progress{}); err != nil || got.Written != 11 {
				t.Errorf("%+v, %v", got, err)
			}
			if _, err := Write(t.Context(), c.Client, target, &Progress{}); err != nil {
				t.Fatal(err)
			}
			if err := Prune(t.Context(), target, Retention{Count: 1}); err != nil || len(f.content) != 2 {
				t.Errorf("%d files are left, want 2; %v", len(f.content), err)
			}
		})
	}
}
