package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
)

// redirectsMax is how many redirects a request follows.
const redirectsMax = 5

// web is a Target on a WebDAV server, or on any other that has PUT, DELETE and pages with the names
// in a directory.
type web struct {
	*remote
	url    *url.URL
	client http.Client
}

func newWeb(u *url.URL) *web {
	w := &web{remote: newRemote(), url: u}
	w.client = http.Client{
		Transport:     &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: w.dial},
		CheckRedirect: checkRedirect,
		Timeout:       requestTime,
	}
	return w
}

// checkRedirect follows only redirects that keep the method and stay on the server. Others would
// turn a PUT into a GET, lead to a login page, or send the data elsewhere.
func checkRedirect(next *http.Request, via []*http.Request) error {
	first, status := via[0].URL, next.Response.StatusCode
	if status != http.StatusTemporaryRedirect && status != http.StatusPermanentRedirect ||
		next.URL.Scheme != first.Scheme || next.URL.Host != first.Host || len(via) > redirectsMax {
		return http.ErrUseLastResponse
	}
	next.URL.User = first.User
	return nil
}

func (w *web) String() string { return w.url.Redacted() }

// response is a response that was read.
type response struct {
	status int
	body   []byte
}

// do sends a request, and again while it fails for a reason that may pass. Any other status than
// those that are accepted is an error.
func (w *web) do(ctx context.Context, method string, u *url.URL, body []byte, accepted ...int) (r response, err error) {
	err = w.retry(ctx, func() (err error) {
		if r, err = w.once(ctx, method, u, body); err != nil || slices.Contains(accepted, r.status) {
			return err
		}
		err = fmt.Errorf("%d %s", r.status, http.StatusText(r.status))
		if transientStatus(r.status) {
			return transient{err}
		}
		return err
	})
	if err != nil {
		err = fmt.Errorf("%s %s: %w", method, u.Redacted(), err)
	}
	return r, err
}

func (w *web) once(ctx context.Context, method string, u *url.URL, body []byte) (response, error) {
	req, err := http.NewRequestWithContext(ctx, method, u.String(), bytes.NewReader(body))
	if err != nil {
		return response{}, err
	}
	if method == "PROPFIND" {
		req.Header.Set("Depth", "1")
	}
	req.Header.Set("Cache-Control", "no-cache") // a list from a cache lacks the newest files
	resp, err := w.client.Do(req)
	if err != nil {
		return response{}, transient{errors.Unwrap(err)} // without the URL, which do adds
	}
	defer resp.Body.Close()
	data, err := readBody(resp.Body)
	if err != nil {
		return response{}, err
	}
	return response{resp.StatusCode, data}, nil
}

func (w *web) Get(ctx context.Context, name string) ([]byte, error) {
	r, err := w.do(ctx, http.MethodGet, w.url.JoinPath(name), nil, http.StatusOK, http.StatusNotFound)
	if err != nil {
		return nil, err
	}
	if err = fs.ErrNotExist; r.status == http.StatusOK {
		err = checkFile(r.body)
	}
	if err != nil {
		return nil, fmt.Errorf("%s in %s: %w", name, w, err)
	}
	return r.body, nil
}

func (w *web) Put(ctx context.Context, name string, data []byte) error {
	written := []int{http.StatusOK, http.StatusCreated, http.StatusNoContent}
	u := w.url.JoinPath(name)
	r, err := w.do(ctx, http.MethodPut, u, data, written...)
	if r.status == http.StatusConflict || r.status == http.StatusNotFound {
		for _, dir := range []*url.URL{w.url.JoinPath("/"), u.JoinPath("../")} { // WebDAV does not create them
			_, _ = w.do(ctx, "MKCOL", dir, nil, written...) // fails if it exists; the next PUT shows whether it does
		}
		r, err = w.do(ctx, http.MethodPut, u, data, written...)
	}
	if r.status == http.StatusRequestEntityTooLarge {
		return fmt.Errorf("%w: the file has %d bytes; raise the server's limit (nginx: client_max_body_size 0)", err, len(data))
	}
	return err
}

func (w *web) Delete(ctx context.Context, name string) error {
	_, err := w.do(ctx, http.MethodDelete, w.url.JoinPath(name), nil,
		http.StatusOK, http.StatusAccepted, http.StatusNoContent, http.StatusNotFound)
	return err
}

func (w *web) List(ctx context.Context, dir string) (names []string, err error) {
	u, parse := w.url.JoinPath(dir, "/"), davNames
	r, err := w.do(ctx, "PROPFIND", u, nil, http.StatusMultiStatus)
	if err != nil && r.status != 0 && !transientStatus(r.status) { // no WebDAV, or no such directory
		dirMissing := r.status == http.StatusNotFound
		r, err = w.do(ctx, http.MethodGet, u, nil, http.StatusOK, http.StatusNotFound)
		// Some WebDAV servers refuse to GET any directory.
		if r.status == http.StatusNotFound || dirMissing && err != nil && r.status != 0 && !transientStatus(r.status) {
			return nil, nil
		}
		parse = pageNames
	}
	if err != nil {
		return nil, fmt.Errorf("cannot list a directory, by WebDAV or as a page: %w", err)
	}
	if names, err = parse(r.body, dir); err != nil {
		return nil, fmt.Errorf("list %s: %w", u.Redacted(), err)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
