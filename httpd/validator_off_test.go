//go:build !contract

package httpd

import "net/http"

// The OpenAPI validator is slow to compile, so it needs the tag "contract", which `make check` sets.
// Without it, tests compare only routes and headers with the document.

func requestBreaches(*http.Request) []string { return nil }

func responseBreaches(*http.Request, *http.Response) []string { return nil }
