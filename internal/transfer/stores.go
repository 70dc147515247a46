package transfer

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file reads the listings of Consul and etcd: whole, or as the list or the lines of entries that
// jq makes of them.

// The members of entries, as squeezed returns them. Consul's HTTP API has more than its export.
var (
	consulFields = []string{"key", "value", "flags", "lockindex", "createindex", "modifyindex"}
	etcdFields   = []string{"key", "value", "createrevision", "modrevision", "version", "lease"}
)

// squeezed returns a name in the form that mod_revision and ModRevision share.
func squeezed(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "")) }

// storeOf returns the store in whose entries an object has these members, "" if there is none.
func storeOf(names []string) Format {
	has := func(want string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return squeezed(name) == want })
	}
	switch {
	case !has("key"):
	case has("modrevision"), has("createrevision") && !has("revision"): // our own keyspaces have the last two
		return Etcd
	case has("flags"), has("modifyindex"):
		return Consul
	}
	return ""
}

// entry reads an entry of a listing, and notes the members that are not known.
func (f *jsonFile) entry(known []string) (*fields, error) {
	entry, err := f.fields()
	if err != nil {
		return nil, err
	}
	f.noteUnknown(entry, known)
	return entry, cmp.Or(entry.unique("key"), entry.unique("value"))
}

func (f *jsonFile) noteUnknown(entry *fields, known []string) {
	for _, name := range entry.names {
		if !slices.Contains(known, squeezed(name)) {
			f.notes.addNamed(entry.line, "the member "+quoted(name)+" is left out, and the file is read as a listing of "+string(f.options.Format)+", with base64")
		}
	}
}

// decoded returns a member of an entry. Text that was put there by hand may happen to be base64 too.
func (f *jsonFile) decoded(entry *fields, name string) ([]byte, error) {
	b, err := entry.decoded(name)
	if err != nil {
		return nil, errorAt(entry.line, "%s is %s, but a listing of %s has base64 there; --format jsonl decodes nothing", name, quoted(entry.get(name).raw), f.options.Format)
	}
	if f.notes != nil && !printable(b) {
		f.notes.add(entry.line, "the "+name+" is decoded from base64, and is not text; --format jsonl decodes nothing")
	}
	return b, nil
}

// consulEntry reads {"key": text, "flags": number, "value": base64}. Consul writes an empty value as ""
// or null.
func (f *jsonFile) consulEntry() error {
	entry, err := f.entry(consulFields)
	if err != nil {
		return err
	}
	r := record{line: entry.line}
	if r.key, err = entry.key("key"); err != nil {
		return err
	}
	if entry.get("value").absent() && !f.options.EmptyValues {
		return errorAt(r.line, "the key %s has no value: export it again, or use --empty-values to store an empty one", quoted(r.key))
	}
	if r.value, err = f.decoded(entry, "value"); err != nil {
		return err
	}
	if entry.nonzero("flags") {
		f.notes.add(r.line, "Consul's flags are left out")
	}
	return f.yield(&r)
}

// listing counts the entries of one response of etcd.
type listing struct {
	line            int // of the first entry
	entries, values int64
}

// etcdObject reads {"header": …, "kvs": […], "more": true, "count": number}, or one entry.
func (f *jsonFile) etcdObject() error {
	f.ahead()
	rest := &fields{line: f.line}
	var l listing
	err := f.object(func(name string) error {
		if strings.EqualFold(name, "kvs") && f.ahead() != 'n' {
			return f.array(func() error { return f.etcdEntry(&l) })
		}
		return rest.read(f.jsonReader, name)
	})
	if err != nil {
		return err
	}
	if l.entries == 0 && !rest.get("key").absent() {
		f.noteUnknown(rest, etcdFields)
		return cmp.Or(rest.unique("key"), rest.unique("value"), f.yieldEtcd(rest, &f.loose))
	}
	for i, name := range rest.names {
		if !slices.Contains([]string{"header", "kvs", "more", "count"}, squeezed(name)) {
			return errorAt(rest.values[i].line, "the member %s is not in the output of 'etcdctl get -w json'", quoted(name))
		}
	}
	text, _ := rest.setting("count") // anything but a number says nothing
	switch count, _ := strconv.ParseInt(text, 10, 64); {
	case string(rest.get("more").raw) == "true":
		f.notes.add(0, "etcd had more keys than the file: run etcdctl without --limit to get all")
	case count > 0 && l.entries == 0:
		return errorAt(rest.line, "etcd has counted %d keys, but the file lists none: run etcdctl without --count-only", count)
	case count > l.entries:
		f.notes.add(0, "etcd has counted more keys than the file lists")
	}
	return f.checkValues(&l)
}

// etcdEntry reads {"key": base64, "value": base64, "lease": number}.
func (f *jsonFile) etcdEntry(l *listing) error {
	entry, err := f.entry(etcdFields)
	if err != nil {
		return err
	}
	return f.yieldEtcd(entry, l)
}

func (f *jsonFile) yieldEtcd(entry *fields, l *listing) error {
	key, err1 := f.decoded(entry, "key")
	value, err2 := f.decoded(entry, "value")
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	if len(key) == 0 {
		return errorAt(entry.line, "the entry has no key")
	}
	l.line, l.entries = cmp.Or(l.line, entry.line), l.entries+1
	// The JSON routes of some releases write "" for a value that was not asked for. An export does so
	// for an empty one, but has no revisions.
	if len(value) > 0 || entry.get("value").isString() && storeOf(entry.names) != Etcd {
		l.values++
	} else if !f.options.EmptyValues {
		f.notes.add(entry.line, "the entry has no value, which is how etcd lists an empty one")
	}
	if entry.nonzero("lease") {
		f.notes.add(0, "keys with an etcd lease will not expire: the file does not say when their leases end")
	}
	return f.yield(&record{line: entry.line, key: string(key), value: value})
}

// checkValues refuses a listing of keys alone. etcd omits empty values, so only the whole listing shows it.
func (f *jsonFile) checkValues(l *listing) error {
	if l.entries == 0 || l.values > 0 || f.options.EmptyValues {
		return nil
	}
	return errorAt(l.line, "the listing has no values: run etcdctl without --keys-only, or use --empty-values if all of them are empty")
}

// nonzero reports whether a member is there and is not 0. etcd's JSON routes put numbers in quotes.
func (f *fields) nonzero(name string) bool {
	v := f.get(name)
	return !v.null() && strings.Trim(string(v.raw), `"`) != "0"
}

func printable(b []byte) bool {
	return utf8.Valid(b) && !strings.ContainsFunc(string(b), func(c rune) bool { return !unicode.IsGraphic(c) && !unicode.IsSpace(c) })
}

// encodedValues finds out whether the values of a file are still in base64. That happens when a listing
// has lost the members by which it is known.
type encodedValues struct {
	text  bool // one of them is text when it is decoded
	plain bool // one of them is not base64
}

func (e *encodedValues) add(value []byte) {
	if e.plain || len(value) == 0 {
		return
	}
	b, err := base64.StdEncoding.Strict().AppendDecode(nil, value)
	e.plain, e.text = err != nil, e.text || printable(b)
}

func (e *encodedValues) note(n *notes) {
	if e.text && !e.plain {
		n.add(0, "all values look like base64, and are stored as they are; --format consul or --format etcd decodes a listing of these stores")
	}
}
