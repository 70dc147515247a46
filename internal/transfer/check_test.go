package transfer

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

type pairs = map[string]string

// parse returns the keys and values that an import of a file would write, and its notes.
func parse(name, text string, o Options) (pairs, string, error) {
	s, err := Spool(name, strings.NewReader(text))
	if err != nil {
		return nil, "", err
	}
	defer s.Close()
	f, err := Check(context.Background(), s, o, &bulk.Progress{})
	if err != nil {
		return nil, "", err
	}
	got := pairs{}
	err = f.read(context.Background(), nil, func(_ int64, r *record) error {
		if _, twice := got[r.key]; twice {
			return fmt.Errorf("%q would be written twice", r.key)
		}
		got[r.key] = string(r.value)
		return nil
	})
	if err == nil && int64(len(got)) != f.Keys {
		err = fmt.Errorf("%d keys were counted, and %d read", f.Keys, len(got))
	}
	if err != nil {
		panic(err) // Check has accepted the file
	}
	return got, strings.Join(f.Notes, "\n"), nil
}

func encoded(t *testing.T, c charset, text string) string {
	t.Helper()
	out, err := c.encoding.NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Each format means the same in every encoding, with every line end, with and without its name.
func TestSavedFilesReadLikeCleanOnes(t *testing.T) {
	want := pairs{"zip": "007", "Größe": "12 €", "note": "a, \"b\"\nc", "empty": ""}
	clean := []struct{ name, text string }{
		{"a.csv", "key,value\nzip,007\nGröße,12 €\nnote,\"a, \"\"b\"\"\nc\"\nempty,\n"},
		{"a.CSV", "Key;VALUE\nzip;007\nGröße;12 €\nnote;\"a, \"\"b\"\"\nc\"\nempty;\n"},
		{"a.tsv", "value\tkey\n007\tzip\n12 €\tGröße\n\"a, \"\"b\"\"\nc\"\tnote\n\tempty"},
		{"a.csv", "The 5\" \"report,,\n\"unclosed\n,,\n\nkey ,value ,\nzip,007,\n\n  \nGröße,12 €,\nnote,\"a, \"\"b\"\"\nc\",\nempty,,\n,,\n"},
		{"a.csv", "sep=|\nkey|value\nzip|007\nGröße|12 €\nnote|\"a, \"\"b\"\"\nc\"\nempty|\n"},
		{"a.csv", "key, value\nzip, 007\nGröße, 12 €\nnote, \"a, \"\"b\"\"\nc\"\nempty, \n"},
		{"a.jsonl", `{"key":"zip","value":"007"}` + "\n\n" + `{"Value":"12 €","Key":"Größe"}` + "\n" + `{"key":"note","value":"a, \"b\"\nc"}` + "\n" + `{"key":"empty","value":""}`},
		{"a.json", `[{"key":"zip","value":"007"},` + "\n" + `{"key":"Größe","value":"12 €"},{"key":"note","value":"a, \"b\"\nc"},{"key":"empty","value_b64":""}]`},
		{"a.json", "{\n" + `"zip": "007", "Größe": "12 €",` + "\n" + `"note": "a, \"b\"\nc", "empty": ""}`},
		{".env", "# settings\nexport zip=007 # Bond\n\nGröße = 12 €  \nnote='a, \"b\"\nc'\nempty=\n"},
		{"a.env", "zip=\"007\"\nGröße='12 €'\nnote=\"a, \\\"b\\\"\\nc\" # two lines\nempty= # none\n"},
	}
	savers := map[string]func(string) string{
		"UTF-8":               func(s string) string { return s },
		"UTF-8 with a mark":   func(s string) string { return byteOrderMark + s },
		"UTF-16LE":            func(s string) string { return encoded(t, inUTF16LE, byteOrderMark+s) },
		"UTF-16BE":            func(s string) string { return encoded(t, inUTF16BE, byteOrderMark+s) },
		"UTF-16LE, no mark":   func(s string) string { return encoded(t, inUTF16LE, s) },
		"UTF-16BE, no mark":   func(s string) string { return encoded(t, inUTF16BE, s) },
		"UTF-32":              func(s string) string { return encoded(t, marks[0].charset, byteOrderMark+s) },
		"Windows-1252 (ANSI)": func(s string) string { return encoded(t, inWindows, s) },
	}
	for _, file := range clean {
		for how, save := range savers {
			for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
				for _, name := range []string{file.name, "standard input"} {
					got, _, err := parse(name, save(strings.ReplaceAll(file.text, "\n", lineEnd)), Options{})
					if err != nil || !maps.Equal(got, want) {
						t.Errorf("%s, %q in %s with %q: got %q, %v", name, file.text, how, lineEnd, got, err)
					}
				}
			}
		}
	}
}

func TestReadings(t *testing.T) {
	for _, c := range []struct {
		name, text string
		o          Options
		want       pairs
		note       string
	}{
		{"t.csv", "Customers\nID;Name;Zip\n007;\"Zoë \"\"Z\"\"\";01234\n", Options{Key: "id", Prefix: "c/"},
			pairs{"c/007": `{"ID":"007","Name":"Zoë \"Z\"","Zip":"01234"}`}, "header is in line 2"},
		{"t.csv", ",id,\"unit\nprice\"\n0,a,1.50\n", Options{Key: "id"}, pairs{"a": `{"column 1":"0","id":"a","unit\nprice":"1.50"}`}, "without a name"},
		{"t.csv", "id,n\na,1\nTotal,1\n", Options{Key: "id"}, pairs{"a": `{"id":"a","n":"1"}`, "Total": `{"id":"Total","n":"1"}`}, "line 3: the last row looks like totals"},
		{"t.csv", "id,name,zip\n1,a,2\n", Options{Key: "id", Value: "zip"}, pairs{"1": "2"}, ""},
		{"t.csv", "key,value,owner\na,1,me\n", Options{}, pairs{"a": "1"}, `"owner" is left out`},
		{"t.csv", "a;1,5\nb;2\n", Options{Columns: []string{"key", "value"}, Delimiter: ';'}, pairs{"a": "1,5", "b": "2"}, ""},
		{"t.csv", "key,value\n a , 1 \n\" b\",\" 2\"\n", Options{}, pairs{"a": " 1 ", " b": " 2"}, "line 2: spaces around a value are kept"},
		{"t.csv", "key,value\n a , 1 \n", Options{Trim: true}, pairs{"a": "1"}, ""},
		{"t.csv", "key,value\na,'=1\nb,'tis\nc,=2\nd,'-5\n", Options{}, pairs{"a": "=1", "b": "'tis", "c": "=2", "d": "'-5"}, "line 2: an apostrophe"},
		{"t.csv", "key,value\n a,'=1\n", Options{Verbatim: true}, pairs{" a": "'=1"}, ""},
		{"t.csv", "key,value\na,5\" nails\nb,\"x\r\ny\"\r\n", Options{}, pairs{"a": `5" nails`, "b": "x\r\ny"}, ""},
		{"t.tsv", "key\tvalue\na\t\"so\" he said\n", Options{}, pairs{"a": `"so" he said`}, ""},
		{"t.csv", "key,value\n", Options{}, pairs{}, ""},
		{"t.csv", "key,value\na,\xcf\xf0\xe8\xe2\xe5\xf2\n", Options{Encoding: "cp1251"}, pairs{"a": "Привет"}, ""},
		{"t.csv", "key,value\na,\x84Fu\xdf\x93\n", Options{}, pairs{"a": "„Fuß“"}, "Windows-1252"},
		{"t.csv", "key,value\na,1\nb,2\na,1\n", Options{}, pairs{"a": "1", "b": "2"}, ""},
		{"t.csv", "key,value\na,1\na,2\na,3\n", Options{Duplicates: First}, pairs{"a": "1"}, "the first value"},
		{"t.csv", "key,value\na,1\na,2\na,3\n", Options{Duplicates: Last}, pairs{"a": "3"}, "the last value"},
		{"t.csv", "key,value\nu/a,1\nv/b,2\n", Options{Only: "u/", Prefix: "u/"}, pairs{"u/u/a": "1"}, "--only selects"},
		{"misnamed.csv", `{"key":"a","value":"1"}` + "\n", Options{}, pairs{"a": "1"}, ""},
		{"scan.json", `{"key":"a","value":"1","version":"7"}`, Options{}, pairs{"a": "1"}, ""},
		{"-", `{"key_b64":"/w==","value":{"n": 1.50},"tll":"1h"}` + "\n" + `{"key":7,"value":"\ufffd"}`, Options{}, pairs{"\xff": `{"n":1.50}`, "7": "\ufffd"}, `"tll" is left out`},
		{"-", `[{"id": 12345678901234567890, "n": [1]}]`, Options{Key: "id"}, pairs{"12345678901234567890": `{"id":12345678901234567890,"n":[1]}`}, ""},
		{"-", `{"a":1.0,"b":{"c":null},"key":"k","value":true}`, Options{}, pairs{"a": "1.0", "b": `{"c":null}`, "key": "k", "value": "true"}, "each member becomes a key"},
		{"-", `{"header":"h","kvs":"k"}`, Options{}, pairs{"header": "h", "kvs": "k"}, ""},
		{"-", "[\n\t{\n\t\t\"key\": \"a/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n" + `{"key":"a/b","flags":42,"value":"/wA="}]`, Options{},
			pairs{"a/": "", "a/b": "\xff\x00"}, "flags are left out"},
		{"-", `{"header":{"cluster_id":14841639068965178418,"member_id":1,"revision":4,"raft_term":2},"kvs":[` +
			`{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ==","lease":7},{"key":"/w==","version":1}],"more":true,"count":3}`,
			Options{}, pairs{"a": "1", "\xff": ""}, "etcd had more keys"},
		{"-", `{"header":{"cluster_id":1,"member_id":1,"revision":1,"raft_term":2}}`, Options{}, pairs{}, ""},
		{".env.local", "A=1\nB=$A#x\nC=\"c:\\dir\"\nA=2\n", Options{}, pairs{"A": "2", "B": "$A#x", "C": `c:\dir`}, "line 2: variables"},
		{"-", "", Options{Format: JSONLines}, pairs{}, "empty"},
		{"none.jsonl", "", Options{}, pairs{}, "empty"},
	} {
		got, notes, err := parse(c.name, c.text, c.o)
		if err != nil || !maps.Equal(got, c.want) || !strings.Contains(notes, c.note) || c.note == "" && notes != "" {
			t.Errorf("%q: got %q, notes %q, error %v; want %q, note %q", c.text, got, notes, err, c.want, c.note)
		}
	}
}

func TestMistakesNameLineAndCause(t *testing.T) {
	for _, c := range []struct {
		name, text string
		o          Options
		want       string
	}{
		{"t.csv", " \n", Options{}, "the file is empty"},
		{"t.xlsx", "PK\x03\x04…", Options{}, "save the sheet as CSV"},
		{"t.csv", "Report\nid;name\n1;a\n", Options{}, `line 2: no column "key" among "id", "name"`},
		{"t.csv", "key,value,Key\n", Options{}, `line 1: columns 1 and 3 are both named`},
		{"t.csv", "id,a,a\n", Options{Key: "id"}, `line 1: columns 2 and 3 are both named "a"`},
		{"t.csv", "key,value\na,\"1\n2\"\nb,1,5\n", Options{}, `line 4: the cell "5" is in column 3`},
		{"t.csv", "key,value\r\na,1\r\nb", Options{}, "line 3: the row has 1 of the header's 2 cells"},
		{"t.csv", "key,value\ra,1\r,2\r", Options{}, `line 3: the column "key" is empty`},
		{"t.csv", "key,value\na,\"1\nb,2\n", Options{}, "line 2: a quote opens"},
		{"t.csv", "key,value\na,\"1\nb,\"2\"\n", Options{}, "line 2: text follows the closing quote"},
		{"t.csv", "key,value\na,1\nb,2\na,3\n", Options{}, `line 4: the key "a" has another value in line 2`},
		{"t.csv", "key,value,expires\na,1,01/02/2030\n", Options{}, `line 2: expires is "01/02/2030"`},
		{"t.csv", "key,value,ttl\na,1,60\n", Options{}, `line 2: ttl is "60"`},
		{"t.csv", "key,value,Content-Type\na,1,tëxt\n", Options{}, "line 2: the content type"},
		{"t.csv", "key,value\n" + strings.Repeat("k", kv.KeyBytesMax) + ",1\n", Options{Prefix: "p"}, "has 4097 bytes"},
		{"t.csv", "key,value\na," + strings.Repeat("v", kv.ValueBytesMax+1), Options{}, `line 2: the value of "a" has`},
		{"t.csv", "key,value\na,ü\nb,\xfc\n", Options{}, "line 3: the text is not UTF-8, but that in line 2 is"},
		{"t.csv", "key,value\na,\xcf\xf0\xe8\xe2\xe5\xf2\n", Options{}, "line 2: the text is not UTF-8, and does not look like Windows-1252"},
		{"t.csv", "key,value\na,\x81\n", Options{}, "line 2: the text is not valid windows-1252"},
		{"t.csv", byteOrderMark + "key,value\na,\xfc\n", Options{}, "line 2: the text is not valid utf-8"},
		{"t.csv", "\xff\xfek\x00\n\x00a", Options{}, "line 2: the file ends in the middle"},
		{"t.csv", "\xff\xfe\x00\xd8a\x00", Options{}, "line 1: the text is not valid UTF-16"},
		{"t.csv", "key,value\n", Options{Encoding: "klingon"}, `--encoding "klingon"`},
		{"-", `{"key":"a","value":"1"}` + "\n" + `{"key":"b","value":"2`, Options{}, "line 2: the JSON value"},
		{"-", `{"key":"a","value":"1"}` + "\n" + `{"key":"b","version":"2"}`, Options{}, `line 2: the object has no member "value"`},
		{"-", `{"id":1}` + "\n" + `{"id":2}`, Options{}, "with --key"},
		{"-", `{"key":"a","key_b64":"YQ==","value":""}`, Options{}, "two members for its key"},
		{"-", `{"key":"a","value_b64":"?"}`, Options{}, "not base64"},
		{"-", `{"key":"a","value":"\ud800"}`, Options{}, "half of a surrogate pair"},
		{"-", `{"key":"a","value":"","expires":"9999-01-01T00:00:00Z"}`, Options{}, "more than 100 years"},
		{"-", "{\n\"key\": \"a\",\n\"value\": \"b\"\n}", Options{}, "--format json for the second"},
		{"-", "{\n\"a\": \"1\",\n}", Options{}, "line 2: JSON allows no comma before '}'"},
		{"-", "{\n\"a\": {\n\"b\": 01}}", Options{}, "line 3: the JSON value"},
		{"-", "// keys\n{\"a\": \"1\"}", Options{}, "line 1: JSON has no comments"},
		{"-", "{\"a\": \"1\"\n", Options{}, "it may be cut off"},
		{"-", `{"": "1"}`, Options{}, "line 1: the key is empty"},
		{".env", "A=1\nB 2\n", Options{}, "line 2: want NAME=value"},
		{".env", "A=1\nB=\"2\nC=3\n", Options{}, "line 2: a quote opens"},
		{".env", "A='it's'\n", Options{}, "follows the closing quote"},
		{".env", "A=1\n", Options{Key: "id"}, "the format is env"},
	} {
		if got, _, err := parse(c.name, c.text, c.o); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.80q: got %.80q, error %v; want %s", c.text, got, err, c.want)
		}
	}
}

// The sort on disk finds the same repeats as a map.
func TestKeySorter(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, records := range []int64{0, 6, 7, 14, 1000} {
		s := newKeySorter(7)
		var got, want [][2]int64
		last := map[string]int64{}
		for i := range records {
			key := fmt.Sprint(random.Int64N(records))
			if earlier, ok := last[key]; ok {
				want = append(want, [2]int64{earlier, i})
			}
			last[key] = i
			if err := s.add(i, &record{key: key}); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.repeats(func(a, b digest) { got = append(got, [2]int64{a.index(), b.index()}) }); err != nil {
			t.Fatal(err)
		}
		s.close()
		if slices.SortFunc(got, func(a, b [2]int64) int { return int(a[1] - b[1]) }); !slices.Equal(got, want) {
			t.Errorf("%d records: got %v, want %v", records, got, want)
		}
	}
}

// Any file is refused or can be read again with the same result.
func FuzzCheck(f *testing.F) {
	for _, seed := range []string{"key,value\na,\"b\"\n", `{"kvs":[{"key":"YQ==","mod_revision":1}]}`, "key\tvalue\na\t\"b\nc\td\"\n", `{"key":"a","value":"b"}`, `[{"key":"a","flags":0,"value":""}]`, "A=\"b\"\n", "\xff\xfe{\x00}\x00"} {
		f.Add(seed, "")
		f.Add(seed, "key")
	}
	f.Fuzz(func(_ *testing.T, text, key string) {
		for _, o := range []Options{{Key: key}, {KeyTemplate: key}, {Records: key}, {Format: Properties}, {Quoting: Backslashes}} {
			_, _, _ = parse("-", text, o)
		}
	})
}
