package transfer

import (
	"cmp"
	"slices"
	"strings"
)

// jsonFile turns JSON in one of the formats into records.
type jsonFile struct {
	jsonReader
	options *Options
	notes   *notes
	yield   func(*record) error
	loose   listing // the entries of etcd that are in no response
}

// readJSON reads JSON Lines, a JSON object, or a listing of Consul or etcd. Several documents may
// follow one another.
func readJSON(in *input, o *Options, n *notes, yield func(*record) error) error {
	f := &jsonFile{jsonReader: jsonReader{in}, options: o, notes: n, yield: yield}
	read := f.document
	if o.Records != "" {
		read = func() error { return f.descend(o.Records, 0) }
	}
	for f.ahead() != end {
		if err := read(); err != nil {
			return cmp.Or(in.err, err)
		}
	}
	return cmp.Or(in.err, f.checkValues(&f.loose))
}

// document reads one record, or a collection of them.
func (f *jsonFile) document() error {
	o, one := f.options, f.item
	switch o.Format {
	case JSON:
		return f.object(f.member)
	case Consul:
		one = f.consulEntry
	case Etcd:
		one = f.etcdObject
	}
	switch {
	case f.ahead() == '[':
		return f.array(one)
	case o.Records == "" || o.Format != JSONLines:
		return one()
	case o.picksKey() || o.Value != "":
		return f.object(func(string) error { return one() })
	}
	return f.object(f.member)
}

// descend reads the records to which a path leads. It passes through each element of an array.
func (f *jsonFile) descend(path string, depth int) error {
	if f.ahead() == '[' && depth < depthMax {
		return f.array(func() error { return f.descend(path, depth+1) })
	}
	line, found := f.line, false
	var others []string
	err := f.object(func(name string) error {
		rest, inside := strings.CutPrefix(path, name+".")
		switch {
		case name != path && !inside:
			if len(others) < namesShownMax {
				others = append(others, quoted(name))
			}
			return f.skipValue(depth)
		case f.ahead() == 'n': // null, as some programs write an empty list
			found = true
			return f.skipValue(depth)
		case inside:
			found = true
			return f.descend(rest, depth+1)
		}
		found = true
		return f.document()
	})
	if err == nil && !found {
		return errorAt(line, "--records: the object has no member %q among %s", path, strings.Join(others, ", "))
	}
	return err
}

// setValue stores a string as its text, and any other value as JSON.
func (f *jsonFile) setValue(r *record, v jsonValue) error {
	if v.null() {
		f.notes.add(r.line, "null is stored as the JSON text null; it neither deletes a key nor leaves it out")
	}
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
		err = f.setValue(&r, v)
	}
	if err != nil {
		return err
	}
	if v.holdsObjects() {
		f.notes.add(r.line, "an object or a list of objects is stored as one value; --records names a member whose content is to become the keys")
	}
	return f.yield(&r)
}

// itemFields are the members of an item: those that the HTTP API and 'quorate scan -o json' write,
// and ttl.
var itemFields = []string{"key", "key_b64", "value", "value_b64", "content_type", "expires", "ttl", "version"}

// historyFields are the members that the HTTP API adds in a keyspace. An import leaves them out.
var historyFields = []string{"revision", "create_revision", "writes", "lease", "lease_ttl"}

// item reads an object of the format JSONLines.
func (f *jsonFile) item() error {
	if f.options.picksKey() || f.options.Value != "" {
		return f.anyObject()
	}
	item, err := f.fields()
	if err != nil {
		return err
	}
	var seen []string
	for _, name := range item.names {
		if !slices.Contains(itemFields, strings.ToLower(name)) {
			f.notes.addNamed(item.line, "the member "+quoted(name)+" is left out; with --key, whole objects are stored")
			continue
		}
		name = strings.TrimSuffix(strings.ToLower(name), "_b64")
		if slices.Contains(seen, name) {
			return errorAt(item.line, "the object has two members for its %s: remove one", name)
		}
		seen = append(seen, name)
	}
	f.noteStore(item)
	r := record{line: item.line}
	if err := cmp.Or(r.setItemKey(item), f.setItemValue(&r, item), r.setItemSettings(item)); err != nil {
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

func (f *jsonFile) setItemValue(r *record, item *fields) (err error) {
	if v := item.get("value"); !v.absent() {
		return f.setValue(r, v)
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

// anyObject reads an object whose key is in the members that the user has named.
func (f *jsonFile) anyObject() error {
	if f.ahead() != '{' {
		return f.unexpected("an object")
	}
	v, err := f.value()
	if err != nil {
		return err
	}
	object, err := v.fields()
	if err != nil {
		return err
	}
	r, key := record{line: v.line}, f.options.key
	r.key, err = key.key(func(i int) (string, error) {
		member, err := object.find(key.names[i], f.notes)
		if err != nil {
			return "", err
		}
		text, err := object.keyOf(member, key.names[i])
		if err == nil && text == "" && f.options.KeyTemplate != "" {
			err = errorAt(r.line, "the member %q is empty: every object needs all parts of its key", key.names[i])
		}
		return text, err
	})
	if err != nil {
		return err
	}
	if name := f.options.valueName(); name != "" {
		if v, err = object.find(name, f.notes); err == nil && v.absent() {
			err = errorAt(r.line, "the object has no member %q", name)
		}
		f.noteStore(object)
	}
	if err := cmp.Or(err, f.setValue(&r, v)); err != nil {
		return err
	}
	return f.yield(&r)
}

// noteStore notes an object that is read as it is, although it looks like an entry in base64.
func (f *jsonFile) noteStore(object *fields) {
	if f.notes == nil || len(object.names) < 3 {
		return
	}
	if store := string(storeOf(object.names)); store != "" {
		f.notes.add(object.line, "the object looks like an entry of "+store+", but nothing is decoded from base64; --format "+store+" does that")
	}
}
