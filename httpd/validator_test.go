//go:build contract

package httpd

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/pb33f/libopenapi"
	validator "github.com/pb33f/libopenapi-validator"
)

// contract validates traffic against the OpenAPI document. It is built once: the
// document does not change.
var contract = sync.OnceValue(func() validator.Validator {
	doc, err := libopenapi.NewDocument(openAPIDocument())
	if err != nil {
		panic(err)
	}
	v, errs := validator.NewValidator(doc)
	if len(errs) > 0 {
		panic(errs[0])
	}
	return v
})

func TestDocumentIsValid(t *testing.T) {
	if ok, errs := contract().ValidateDocument(); !ok {
		for _, e := range errs {
			t.Errorf("%s: %s %v", e.Message, e.Reason, e.SchemaValidationErrors)
		}
	}
}

// requestBreaches describes how a request breaks the contract.
func requestBreaches(req *http.Request) (breaches []string) {
	_, errs := contract().ValidateHttpRequest(req)
	for _, e := range errs {
		breaches = append(breaches, e.Message+": "+e.Reason)
	}
	return breaches
}

// responseBreaches describes how a response breaks the contract.
func responseBreaches(req *http.Request, resp *http.Response) (breaches []string) {
	_, errs := contract().ValidateHttpResponse(req, resp)
	for _, e := range errs {
		text := e.Message + ": " + e.Reason
		for _, s := range e.SchemaValidationErrors {
			text += fmt.Sprintf("\n  %s: %s", s.FieldPath, s.Reason)
		}
		breaches = append(breaches, text)
	}
	return breaches
}
