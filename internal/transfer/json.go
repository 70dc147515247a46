package transfer

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"slices"
	"strings"
)

// jsonFile turns JSON in one of the formats into records.
type jsonFile struct {
	jsonReader
	options *Options
	notes   *notes
	yield   func(*record) error
}

// readJSON reads JSON Lines, a JSON object, or the export of Consul or etcd. Several documents may
// follow one another.
func readJSON(in *input, o *Options, n *notes, yield func(*record) error) error {
	f := &jsonFile{jsonReader{in}, o, n, yield}
	for f.ahead() != end {
		var err error
		switch {
		case o.Format == JSON:
			err = f.object(f.member)
		case o.Format == Consul:
			err = f.array(f.consulEntry)
		case o.Format == Etcd:
			err = f.object(f.etcdMember)
		case f.ahead() == '[':
			err = f.array(f.item)
		default:
			err = f.item()
		}
		if err != nil {
			return cmp.Or(in.err, err)
		}
	}
	return in.err
}

// setValue stores a string as its text, and any other value as JSON.
func (r *record) setValue(v jsonValue) error {
	text, err := v.text()
	if r.value = []byte(text); !v.isString() {
		r.contentType = jsonType
	}
	return err
}

// member reads a member of the format JSON.
func (f *jsonFile) member(name string) error {
	r := record{line: f.line, key: name}
	v, err := f.value()
	if err == nil {
		err = r.setValue(v)
	}
	if err != nil {
		return err
	}
	return f.yield(&r)
}

// fields are the members of a small object.
type fields struct {
	line   int
	names  []string
	values []jsonValue
}

// fieldsMax bounds the members of an object that stands for one key.
const fieldsMax = 10000

func (j jsonReader) fields() (*fields, error) {
	j.ahead()
	f, size := &fields{line: j.line}, 0
	err := j.object(func(name string) error {
		v, err := j.value()
		f.names, f.values = append(f.names, name), append(f.values, v)
		if size += len(name) + len(v.raw); err == nil && (size > recordBytesMax || len(f.names) > fieldsMax) {
			return errorAt(f.line, "the object is too large for one key: if its members are the keys, use --format json")
		}
		return err
	})
	return f, err
}

// get returns a member. An exact match beats one in another case.
func (f *fields) get(name string) jsonValue {
	i := slices.Index(f.names, name)
	if i < 0 {
		i = slices.IndexFunc(f.names, func(n string) bool { return strings.EqualFold(n, name) })
	}
	if i < 0 {
		return jsonValue{}
	}
	return f.values[i]
}

// setting returns the text of a member, "" if it is absent or null.
func (f *fields) setting(name string) (string, error) {
	if v := f.get(name); !v.null() {
		return v.text()
	}
	return "", nil
}

// key returns a member that is a string or a number.
func (f *fields) key(name string) (string, error) {
	v := f.get(name)
	switch {
	case v.absent():
		return "", errorAt(f.line, "the object has no member %q: name the member that holds the key with --key, or use --format json if all members are keys", name)
	case !strings.ContainsRune(`"-0123456789`, rune(v.raw[0])):
		return "", errorAt(v.line, "%s is %s: a key is a string or a number", name, quoted(v.raw))
	}
	return v.text()
}

// decoded returns a member in base64. One that is absent or null is empty.
func (f *fields) decoded(name string) ([]byte, error) {
	text, err := f.setting(name)
	if err != nil {
		return nil, err
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, errorAt(f.line, "%s is %s, which is not base64", name, quoted(text))
	}
	return b, nil
}

// itemFields are the members of an item: those that the HTTP API and 'quorate scan -o json' write,
// and ttl.
var itemFields = []string{"key", "key_b64", "value", "value_b64", "content_type", "expires", "ttl", "version"}

// item reads an object of the format JSONLines.
func (f *jsonFile) item() error {
	if f.options.Key != "" || f.options.Value != "" {
		return f.anyObject()
	}
	item, err := f.fields()
	if err != nil {
		return err
	}
	var seen []string
	for _, name := range item.names {
		if !slices.Contains(itemFields, strings.ToLower(name)) {
			f.notes.add(item.line, "the member "+quoted(name)+" is left out; with --key, whole objects are stored")
			continue
		}
		name = strings.TrimSuffix(strings.ToLower(name), "_b64")
		if slices.Contains(seen, name) {
			return errorAt(item.line, "the object has two members for its %s: remove one", name)
		}
		seen = append(seen, name)
	}
	r := record{line: item.line}
	if err := cmp.Or(r.setItemKey(item), r.setItemValue(item), r.setItemSettings(item)); err != nil {
		return err
	}
	return f.yield(&r)
}

func (r *record) setItemKey(item *fields) (err error) {
	if item.get("key_b64").absent() {
		r.key, err = item.key("key")
		return err
	}
	key, err := item.decoded("key_b64")
	r.key = string(key)
	return err
}

func (r *record) setItemValue(item *fields) (err error) {
	if v := item.get("value"); !v.absent() {
		return r.setValue(v)
	}
	if item.get("value_b64").absent() {
		return errorAt(item.line, `the object has no member "value": add one, or use --key key to store whole objects`)
	}
	r.value, err = item.decoded("value_b64")
	return err
}

func (r *record) setItemSettings(item *fields) error {
	contentType, err1 := item.setting("content_type")
	expires, err2 := item.setting("expires")
	ttl, err3 := item.setting("ttl")
	r.contentType = cmp.Or(contentType, r.contentType)
	return cmp.Or(err1, err2, err3, r.setExpiry(expires, ttl))
}

// anyObject reads an object whose key is in the member that the user has named.
func (f *jsonFile) anyObject() error {
	if f.ahead() != '{' {
		return f.unexpected("an object")
	}
	v, err := f.value()
	if err != nil {
		return err
	}
	object, err := jsonReader{newInput(bytes.NewReader(v.raw), v.line)}.fields()
	if err != nil {
		return err
	}
	r := record{line: v.line}
	key, value := f.options.columns()
	if r.key, err = object.key(key); err != nil {
		return err
	}
	if value != "" {
		if v = object.get(value); v.absent() {
			return errorAt(r.line, "the object has no member %q", value)
		}
	}
	if err := r.setValue(v); err != nil {
		return err
	}
	return f.yield(&r)
}

// consulEntry reads {"key": text, "flags": number, "value": base64}.
func (f *jsonFile) consulEntry() error {
	entry, err := f.fields()
	if err != nil {
		return err
	}
	r := record{line: entry.line}
	if r.key, err = entry.key("key"); err != nil {
		return err
	}
	if r.value, err = entry.decoded("value"); err != nil {
		return err
	}
	if flags := entry.get("flags"); !flags.null() && string(flags.raw) != "0" {
		f.notes.add(r.line, "Consul's flags are left out")
	}
	return f.yield(&r)
}

// etcdMember reads a member of {"header": …, "kvs": […], "more": true, "count": number}.
func (f *jsonFile) etcdMember(name string) error {
	if name == "kvs" && f.ahead() != 'n' {
		return f.array(f.etcdEntry)
	}
	v, err := f.value()
	switch {
	case err != nil:
		return err
	case name == "more" && string(v.raw) == "true":
		f.notes.add(0, "etcd had more keys than the file: run etcdctl without --limit to get all")
	case !slices.Contains(etcdFields, name):
		return errorAt(v.line, "the member %s is not in the output of 'etcdctl get -w json'", quoted(name))
	}
	return nil
}

var etcdFields = []string{"header", "kvs", "more", "count"}

// etcdEntry reads {"key": base64, "value": base64, "lease": number}. etcd omits an empty value.
func (f *jsonFile) etcdEntry() error {
	entry, err := f.fields()
	if err != nil {
		return err
	}
	key, err1 := entry.decoded("key")
	value, err2 := entry.decoded("value")
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	if lease := entry.get("lease"); !lease.null() && string(lease.raw) != "0" {
		f.notes.add(0, "keys with an etcd lease will not expire: the file does not say when their leases end")
	}
	return f.yield(&record{line: entry.line, key: string(key), value: value})
}
