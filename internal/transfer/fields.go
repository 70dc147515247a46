package transfer

import (
	"bytes"
	"encoding/base64"
	"slices"
	"strconv"
	"strings"
)

// fields are the members of a small object.
type fields struct {
	line   int
	names  []string
	values []jsonValue
	size   int
}

// fieldsMax bounds the members of an object that stands for one key.
const fieldsMax = 10000

func (j jsonReader) fields() (*fields, error) {
	j.ahead()
	f := &fields{line: j.line}
	return f, j.object(func(name string) error { return f.read(j, name) })
}

// read reads the value of a member.
func (f *fields) read(j jsonReader, name string) error {
	v, err := j.value()
	f.names, f.values = append(f.names, name), append(f.values, v)
	if f.size += len(name) + len(v.raw); err == nil && (f.size > recordBytesMax || len(f.names) > fieldsMax) {
		return errorAt(f.line, "the object is too large for one key: if its members are the keys, use --format json; if one holds the records, name it with --records")
	}
	return err
}

// fields returns the members of an object, or the elements of an array under their indexes. Other values
// have none.
func (v jsonValue) fields() (*fields, error) {
	j, f := jsonReader{newInput(bytes.NewReader(v.raw), v.line)}, &fields{line: v.line}
	switch j.peek() {
	case '{':
		return j.fields()
	case '[':
		return f, j.array(func() error { return f.read(j, strconv.Itoa(len(f.names))) })
	}
	return f, nil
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

// unique returns an error if get has to choose among several members.
func (f *fields) unique(name string) error {
	exact, similar := 0, 0
	for _, n := range f.names {
		if n == name {
			exact++
		} else if strings.EqualFold(n, name) {
			similar++
		}
	}
	if exact > 1 || exact == 0 && similar > 1 {
		return errorAt(f.line, "the object has two members named %s: remove one", quoted(name))
	}
	return nil
}

// find returns the member with a name, or else the one to which the name leads as a path, such as user.id.
func (f *fields) find(path string, n *notes) (jsonValue, error) {
	whole, err := f.get(path), f.unique(path)
	for i := 0; i < len(path) && err == nil; i++ {
		if path[i] != '.' || f.get(path[:i]).absent() {
			continue
		}
		var inner *fields
		if inner, err = f.get(path[:i]).fields(); err != nil {
			break
		}
		switch v, err := inner.find(path[i+1:], n); {
		case err != nil:
			return v, err
		case v.absent():
		case whole.absent():
			return v, f.unique(path[:i])
		default:
			n.addNamed(f.line, "the member named "+quoted(path)+" counts, not the one inside "+quoted(path[:i]))
		}
	}
	return whole, err
}

// setting returns the text of a member, "" if it is absent or null.
func (f *fields) setting(name string) (string, error) {
	if v := f.get(name); !v.null() {
		return v.text()
	}
	return "", nil
}

// key returns a member that is a string or a number.
func (f *fields) key(name string) (string, error) { return f.keyOf(f.get(name), name) }

func (f *fields) keyOf(v jsonValue, name string) (string, error) {
	switch {
	case v.absent():
		if i := slices.IndexFunc(f.values, jsonValue.holdsObjects); i >= 0 {
			return "", errorAt(f.line, "the object has no member %q: name the member that holds the key with --key; if the records are in %s, name that with --records",
				name, quoted(f.names[i]))
		}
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
	if v := f.get(name); err != nil || !v.null() && !v.isString() {
		return nil, errorAt(f.line, "%s is %s, which is not base64", name, quoted(text))
	}
	return b, nil
}

// holdsObjects reports whether a value is an object, or an array that begins with one.
func (v jsonValue) holdsObjects() bool {
	return bytes.HasPrefix(bytes.TrimLeft(v.raw, "[ \t\r\n"), []byte("{"))
}
