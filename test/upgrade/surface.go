package upgrade

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Surface returns what the source tree of a release offers over HTTP, as metrics and as environment
// variables, one fact in each string. Other tests hold the OpenAPI document and docs/metrics.md to
// be what the program serves.
func Surface(root string) ([]string, error) {
	var facts []string
	for _, read := range []func(string) ([]string, error){httpFacts, metricFacts, variableFacts} {
		more, err := read(root)
		if err != nil {
			return nil, err
		}
		facts = append(facts, more...)
	}
	slices.Sort(facts)
	return slices.Compact(facts), nil
}

var (
	metricRow = regexp.MustCompile("(?m)^\\| `(quorate_\\w+)` \\| (\\w+) \\| ([^|]*)\\|")
	testsOnly = regexp.MustCompile(`/internal/(sample|pinned)/`)
	variable  = regexp.MustCompile(`(?:"QUORATE_|envPrefix \+ ")([A-Z_]+)"`)
)

func metricFacts(root string) (facts []string, err error) {
	doc, err := os.ReadFile(filepath.Join(root, "docs", "metrics.md"))
	if os.IsNotExist(err) {
		doc, err = os.ReadFile(filepath.Join(root, "docs", "METRICS.md"))
	}
	for _, row := range metricRow.FindAllStringSubmatch(string(doc), -1) {
		facts = append(facts, fmt.Sprintf("metric %s %s", row[1], row[2]))
		for _, label := range strings.Fields(row[3]) {
			facts = append(facts, fmt.Sprintf("metric %s label %s", row[1], strings.Trim(label, "`")))
		}
	}
	return facts, err
}

// variableFacts lists the variables that the source names. Those of flags follow from the flags.
func variableFacts(root string) (facts []string, err error) {
	for _, dir := range []string{"cmd", "client", "internal"} {
		err = filepath.WalkDir(filepath.Join(root, dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || testsOnly.MatchString(path) {
				return err
			}
			source, err := os.ReadFile(path)
			for _, name := range variable.FindAllStringSubmatch(string(source), -1) {
				facts = append(facts, "variable QUORATE_"+name[1])
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return facts, nil
}

// node is a part of an OpenAPI document.
type node = map[string]any

// contract collects the facts of an OpenAPI document.
type contract struct {
	doc   node
	facts []string
}

func httpFacts(root string) ([]string, error) {
	data, err := os.ReadFile(filepath.Join(root, "httpd", "openapi.json"))
	if err != nil {
		return nil, err
	}
	var c contract
	if err := json.Unmarshal(data, &c.doc); err != nil {
		return nil, err
	}
	for route, item := range c.at(c.doc["paths"]) {
		for method, op := range c.at(item) {
			if c.at(op)["responses"] != nil && method != "head" {
				c.operation("http "+strings.ToUpper(method)+" "+route, c.at(op), c.at(item)["parameters"])
			}
		}
	}
	return c.facts, nil
}

// at returns the object that a value is or refers to, nil if it is none.
func (c *contract) at(value any) node {
	n, _ := value.(node)
	ref, ok := n["$ref"].(string)
	if !ok {
		return n
	}
	n = c.doc
	for _, name := range strings.Split(ref, "/")[1:] {
		n, _ = n[name].(node)
	}
	return c.at(n)
}

func list(value any) []any {
	items, _ := value.([]any)
	return items
}

func (c *contract) operation(name string, op node, shared any) {
	c.facts = append(c.facts, fmt.Sprintf("%s operationId %s", name, op["operationId"]))
	for _, p := range slices.Concat(list(shared), list(op["parameters"])) {
		p := c.at(p)
		c.schema(fmt.Sprintf("%s %s %s", name, p["in"], p["name"]), p["schema"], 0)
	}
	c.body(name+" request", c.at(op["requestBody"]))
	for status, response := range c.at(op["responses"]) {
		where := name + " " + status
		if status[0] != '2' && status[0] != '3' {
			where = "http errors"
		}
		c.facts = append(c.facts, where)
		c.body(where, c.at(response))
	}
}

func (c *contract) body(where string, body node) {
	for header := range c.at(body["headers"]) {
		c.facts = append(c.facts, where+" header "+header)
	}
	for kind, content := range c.at(body["content"]) {
		c.schema(where+" "+kind+" ", c.at(content)["schema"], 0)
	}
}

func (c *contract) schema(where string, value any, depth int) {
	const depthMax = 8 // schemas may refer to themselves
	s := c.at(value)
	if s == nil || depth > depthMax {
		return
	}
	c.facts = append(c.facts, strings.TrimSpace(where))
	for _, allowed := range list(s["enum"]) {
		c.facts = append(c.facts, fmt.Sprintf("%s = %v", where, allowed))
	}
	for name, field := range c.at(s["properties"]) {
		c.schema(where+"."+name, field, depth+1)
	}
	c.schema(where+"[]", s["items"], depth+1)
	for _, alternative := range slices.Concat(list(s["oneOf"]), list(s["anyOf"]), list(s["allOf"])) {
		c.schema(where, alternative, depth+1)
	}
}
