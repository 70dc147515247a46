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
func detect(open func() io.Reader, name string, o *Options, n *notes) (Format, error) {
	head, err := io.ReadAll(io.LimitReader(open(), 64<<10))
	if err != nil {
		return "", err
	}
	named, format := FormatOf(name), CSV
	switch {
	case jsonStart.Match(head), named.isJSON():
		return detectJSON(jsonReader{newInput(open(), 1)}, named, o, n)
	case named != "":
		return named, nil
	case !o.picksKey() && len(o.Columns) == 0 && envFile.Match(head) && !separatorLine.Match(head):
		format, o.guessed = Env, true
	case bytes.Count(head, []byte("\t")) > bytes.Count(head, []byte(",")):
		format = TSV
	}
	if ext := foreignExtension(name); ext != "" {
		n.add(0, "there is no format for "+ext+" files, so this one is read as "+string(format)+"; --format chooses")
	}
	return format, nil
}

// errDecided ends a walk through JSON early.
var errDecided = errors.New("decided")

// detectJSON tells the formats in JSON apart. It leaves mistakes to the reader of the format.
func detectJSON(j jsonReader, named Format, o *Options, n *notes) (Format, error) {
	switch {
	case o.picksKey() || o.Value != "" || o.Records != "":
		return JSONLines, nil
	case named == Consul || named == Etcd:
		return named, nil
	case j.ahead() == '[':
		j.next()
		if first, err := j.fields(); err == nil && storeOf(first.names) != "" {
			return storeOf(first.names), nil
		}
		return JSONLines, nil
	}
	line := j.line
	names, etcd, err := firstNames(j)
	has := func(name string) bool { return slices.Contains(names, name) || slices.Contains(names, name+"_b64") }
	item, oneLine := has("key") && has("value"), j.line == line
	switch {
	case etcd:
		return Etcd, nil
	case isEntry(names, Consul, consulFields), isEntry(names, Etcd, etcdFields):
		n.add(0, "the objects are read as entries of a listing of "+string(storeOf(names))+", and decoded from base64; --format jsonl decodes nothing")
		return storeOf(names), nil
	case named == JSONLines, err == nil && j.ahead() == '{', item && err != nil && err != errDecided:
		return JSONLines, nil
	case !has("key") || err != nil:
		return JSON, nil
	case slices.ContainsFunc(names, func(n string) bool { return !slices.Contains(itemFields, n) && !slices.Contains(historyFields, n) }):
		if item {
			n.add(0, `each member becomes a key, "key" and "value" too; --format jsonl reads the object as one key with its value`)
		}
		return JSON, nil
	case !item && !has("version"):
		return JSON, nil
	case has("version") && (oneLine || !item), oneLine && named != JSON:
		if named == "" && len(names) == 2 {
			n.add(0, `the object is read as one key with its value; --format json makes each member a key`)
		}
		return JSONLines, nil
	}
	return "", errorAt(line, `the object may be one key with its value, or the keys "key" and "value": use --format jsonl for the first, --format json for the second`)
}

// isEntry reports whether an object has only the members of a store's entries.
func isEntry(names []string, store Format, known []string) bool {
	return storeOf(names) == store && !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(known, squeezed(name)) })
}

// firstNames returns the names in the first object in lower case, and whether it is a response of
// etcd. It returns errDecided for an object that is too large to be one of many.
func firstNames(j jsonReader) (names []string, etcd bool, err error) {
	err = j.object(func(name string) error {
		name = strings.ToLower(name)
		if names = append(names, name); len(names) > fieldsMax {
			return errDecided
		}
		if name == "kvs" && j.ahead() == '[' { // it may be too large for one value
			return j.array(func() error {
				v, err := j.value()
				if first, _ := v.fields(); err == nil && storeOf(first.names) == Etcd {
					etcd, err = true, errDecided
				}
				return err
			})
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
