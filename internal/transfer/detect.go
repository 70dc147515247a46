package transfer

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
)

var (
	// jsonStart also matches JSON below a comment or a code fence, whose error then names that line.
	jsonStart = regexp.MustCompile("^\\s*(?:(?://\\s|/\\*|```).*\\n\\s*)*(?:\\{\\s*(?:[\"'}/]|$)|\\[\\s*(?:[{\\]/]|$))")
	envFile   = regexp.MustCompile(`^(?:\s|#[^\r\n]*[\r\n])*(?:export[ \t]+)?` + envName + `[ \t]*=`)
)

// detect returns the format of a file. The content decides, because a name is often missing or
// wrong: 'quorate export > keys.csv' writes JSON Lines.
func detect(open func() io.Reader, name string, o *Options) (Format, error) {
	head, err := io.ReadAll(io.LimitReader(open(), 64<<10))
	if err != nil {
		return "", err
	}
	named := FormatOf(name)
	switch {
	case jsonStart.Match(head), named == JSON, named == JSONLines, named == Consul, named == Etcd:
		return detectJSON(jsonReader{newInput(open(), 1)}, named, o)
	case named != "":
		return named, nil
	case o.Key == "" && len(o.Columns) == 0 && envFile.Match(head) && !separatorLine.Match(head):
		return Env, nil
	case bytes.Count(head, []byte("\t")) > bytes.Count(head, []byte(",")):
		return TSV, nil
	}
	return CSV, nil
}

// errDecided ends a walk through JSON early.
var errDecided = errors.New("decided")

// detectJSON tells the formats in JSON apart. It leaves mistakes to the reader of the format.
func detectJSON(j jsonReader, named Format, o *Options) (Format, error) {
	if o.Key != "" || o.Value != "" {
		return JSONLines, nil
	}
	if j.ahead() == '[' {
		j.next()
		if first, err := j.fields(); err == nil && !first.get("flags").absent() && !first.get("key").absent() {
			return Consul, nil
		}
		return JSONLines, nil
	}
	line := j.line
	names, etcd, err := firstNames(j)
	has := func(name string) bool { return slices.Contains(names, name) || slices.Contains(names, name+"_b64") }
	item := has("key") && has("value")
	oneLine := j.line == line
	switch {
	case etcd:
		return Etcd, nil
	case named == JSONLines, err == nil && j.ahead() == '{', item && err != nil && err != errDecided:
		return JSONLines, nil
	case !item || err != nil:
		return JSON, nil
	case slices.ContainsFunc(names, func(n string) bool { return !slices.Contains(itemFields, n) }):
		return JSON, nil
	case oneLine && (named != JSON || has("version")):
		return JSONLines, nil
	}
	return "", errorAt(line, `the object may be one key with its value, or the keys "key" and "value": use --format jsonl for the first, --format json for the second`)
}

// firstNames returns the names in the first object in lower case, and whether it is a response of
// etcd. It returns errDecided for an object that is too large to be one of many.
func firstNames(j jsonReader) (names []string, etcd bool, err error) {
	err = j.object(func(name string) error {
		if names = append(names, strings.ToLower(name)); len(names) > fieldsMax {
			return errDecided
		}
		v, err := j.value()
		if name == "header" && bytes.Contains(v.raw, []byte(`"cluster_id"`)) && bytes.Contains(v.raw, []byte(`"revision"`)) && !v.isString() {
			etcd = true
			return errDecided
		}
		return err
	})
	return names, etcd, err
}
