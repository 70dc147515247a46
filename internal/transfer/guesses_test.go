package transfer

import (
	"cmp"
	"maps"
	"strings"
	"testing"
)

// reading is a file with what an import makes of it. Without keys, the file is refused. says is a part
// of the notes or of the error; "" means that there are no notes.
type reading struct {
	name, text string
	o          Options
	want       pairs
	says       string
}

func checkReadings(t *testing.T, all []reading) {
	t.Helper()
	for _, c := range all {
		got, said, err := parse(cmp.Or(c.name, "-"), c.text, c.o)
		if err != nil {
			said = err.Error()
		}
		if (err != nil) != (c.want == nil) || !maps.Equal(got, c.want) || !strings.Contains(said, c.says) || c.says == "" && said != "" {
			t.Errorf("%q: got %q and %q; want %q and %q", c.text, got, said, c.want, c.says)
		}
	}
}

func TestGuessesAboutTables(t *testing.T) {
	const lone = "key\tvalue\na\t\"Heroes\nb\tplain\nc\t15\"\n"
	checkReadings(t, []reading{
		{text: lone, says: "line 2: a quote joins"},
		{text: lone, o: Options{Quoting: NoQuoting}, want: pairs{"a": `"Heroes`, "b": "plain", "c": `15"`}},
		{text: lone, o: Options{Quoting: Quotes}, want: pairs{"a": "Heroes\nb\tplain\nc\t15"}},
		{text: "key\tvalue\r\n\"a\t1\r\n\r\nb\"\t2\r\n", says: "--quoting none"},
		{text: "key\tvalue\na\t\"Heroes\n", says: "--quoting none"},
		{text: strings.ReplaceAll(lone, "\t", ";"), want: pairs{"a": "Heroes\nb;plain\nc;15"}, says: "lines that look like rows"},
		{text: "key,value\na,\"two\nlines\"\nb,\"x,y\"\n", want: pairs{"a": "two\nlines", "b": "x,y"}},
		{text: "key\tvalue\na\t\"Heroes\"\n", want: pairs{"a": "Heroes"}, says: "quotes around a cell are removed"},
		{text: "\"key\"\t\"value\"\n\"a\"\t\"Heroes\"\n", want: pairs{"a": "Heroes"}},
		{text: "key,value\na, \"b\"\n", want: pairs{"a": "b"}, says: "quotes around a cell are removed"},
		{text: "key\tvalue\na\tx\\ty\n", want: pairs{"a": `x\ty`}, says: "--quoting backslash"},
		{text: "key\tvalue\na\t\"x\\ty\\\\n\nb\t\\N\n", o: Options{Quoting: Backslashes}, want: pairs{"a": "\"x\ty\\n", "b": ""}},
		{text: "key, value\na, 1\n", want: pairs{"a": "1"}, says: "a space follows each delimiter"},
		{text: "key,value\r\na,\"x\r\ny\"\r\n", want: pairs{"a": "x\ny"}, says: "stored as LF"},
		{text: "key,value\na,=\"007\"\n", want: pairs{"a": `="007"`}, says: "as it is written"},
		{text: "key,value\n#a,1\n", want: pairs{"#a": "1"}, says: "like a comment"},
		{text: "|key|value|\n|---|:-:|\n|a|1|\n", want: pairs{"a": "1"}, says: "dashes below the header"},
		{text: "key,value\n\ufeffa,1\n", want: pairs{"\ufeffa": "1"}, says: "invisible"},
		{text: "\ufeffkey,value\n", o: Options{Encoding: "latin1"}, want: pairs{}, says: "instead of --encoding"},
		{text: "a;1,5\n", o: Options{Columns: []string{"key", "value"}}, want: pairs{"a;1": "5"}, says: "';' fits too"},
		{text: "Key,Value\n", o: Options{Columns: []string{"key", "value"}}, want: pairs{"Key": "Value"}, says: "repeats the header"},
		{text: "ID,Id\n1,2\n", o: Options{Key: "id"}, says: "columns 1 and 2 are both named"},
		{text: "ID,Id\n1,2\n", o: Options{Key: "Id"}, want: pairs{"2": `{"ID":"1","Id":"2"}`}},
		{text: "id,n\nTotal,1\n", o: Options{Key: "id", Value: "n"}, want: pairs{"Total": "1"}, says: "totals"},
		{text: "key,value,a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q,r,s,t,u\na,'=1" + strings.Repeat(",", 21), want: pairs{"a": "=1"}, says: "apostrophe"},
	})
}

func TestGuessesAboutEnv(t *testing.T) {
	checkReadings(t, []reading{
		{name: ".env", text: "# c\nA=1\nexport B='x y' # c\nC=\"z\"\nD=C:\\new\n", want: pairs{"A": "1", "B": "x y", "C": "z", "D": `C:\new`}},
		{name: ".env", text: "A=`dark #2 \"blue\"\\n`\n", want: pairs{"A": `dark #2 "blue"\n`}, says: "backticks are quotes"},
		{name: ".env", text: `A="C:\new\tools"`, want: pairs{"A": "C:\new\tools"}, says: "--verbatim"},
		{name: ".env", text: `A="C:\new\tools\"`, o: Options{Verbatim: true}, want: pairs{"A": `C:\new\tools\`}},
		{name: ".env", text: `A="caf\u00e9"`, want: pairs{"A": `caf\u00e9`}, says: "a backslash is kept"},
		{name: ".env", text: "A=dark #2\nB= #fff\n", want: pairs{"A": "dark", "B": ""}, says: "line 1 and 1 more: a # after a space"},
		{name: ".env", text: "A=dark #2\n", o: Options{Verbatim: true}, want: pairs{"A": "dark #2"}},
		{name: ".env", text: "A=#fff\n", want: pairs{"A": "#fff"}, says: "is part of the value"},
		{name: ".env", text: "A= \"x\" #y \n", o: Options{Quoting: NoQuoting}, want: pairs{"A": ` "x" #y `}},
		{name: ".env", text: "A=\"x\nB=15\"\n", want: pairs{"A": "x\nB=15"}, says: "look like other variables"},
		{name: ".env", text: "A=\"-----\nYWI=\nYQ==\n\"\n", want: pairs{"A": "-----\nYWI=\nYQ==\n"}},
		{name: ".env", text: "export A=1 B=2\n", want: pairs{"A": "1 B=2"}, says: "a shell would"},
		{name: ".env", text: "A=$'x\\ny'\n", want: pairs{"A": `$'x\ny'`}, says: "a shell would"},
		{text: "PATH=/usr/bin\x00HOME=/root\x00", says: "zero byte"},
		{text: "url=jdbc\\:h2\n", want: pairs{"url": `jdbc\:h2`}, says: "--format properties"},
		{text: "A=1\n", want: pairs{"A": "1"}},
		{name: "a.toml", text: "a = [1]\n", want: pairs{"a": "[1]"}, says: "no format for .toml"},
	})
}

// The results are those of java.util.Properties.
func TestProperties(t *testing.T) {
	const name = "app.properties"
	checkReadings(t, []reading{
		{name: name, text: "#c\\\n! c\n g=Gr\\u00fc\\uD83D\\uDE00\nurl=jdbc\\:h2\ncolor : dark #2\na\\ b\\=c=\"q\"\\\\\nlist=x,\\\r\n   #y\ne=\nz==\\",
			want: pairs{"g": "Grü😀", "url": "jdbc:h2", "color": "dark #2", "a b=c": `"q"\`, "list": "x,#y", "e": "", "z": "="}},
		{name: name, text: `dir=C:\new\dir`, want: pairs{"dir": "C:\newdir"}, says: "--verbatim"},
		{name: name, text: "dir=C:\\users\\\nb=1", o: Options{Verbatim: true}, want: pairs{"dir": `C:\users\`, "b": "1"}},
		{name: name, text: "dir=C:\\\nb=1", want: pairs{"dir": "C:b=1"}, says: "joins the next line"},
		{name: name, text: `dir=C:\users`, says: "line 1"},
		{name: name, text: `a=\uD83Dx`, says: "no character"},
		{name: name, text: "[db]\nexport A=1\n", want: pairs{"[db]": "", "export": "A=1"}, says: "no = or :"},
		{name: name, text: `a="1"`, want: pairs{"a": `"1"`}, says: "quotes around a value are kept"},
		{name: name, text: "a=1 \n", want: pairs{"a": "1 "}, says: "spaces at the end"},
		{name: name, text: "a=1\na=\xfc\n", want: pairs{"a": "ü"}, says: "the last value"},
	})
}

func TestGuessesAboutListings(t *testing.T) {
	const (
		header = `{"header":{"cluster_id":1,"revision":4},`
		full   = `{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}`
		bare   = `{"key":"Yg==","create_revision":3,"mod_revision":3,"version":1}`
	)
	a := pairs{"a": "1"}
	checkReadings(t, []reading{
		{text: header + `"kvs":[` + full + `],"count":1}`, want: a},
		{text: header + `"kvs":[` + bare + `],"count":1}`, says: "--keys-only"},
		{text: header + `"kvs":[` + bare + `]}`, o: Options{Format: Etcd}, says: "--keys-only"},
		{text: header + `"kvs":[` + bare + `]}`, o: Options{EmptyValues: true}, want: pairs{"b": ""}},
		{text: header + `"kvs":[{"key":"Yg==","mod_revision":"3","value":"","lease":"0"}]}`, says: "--keys-only"},
		{text: header + `"kvs":[` + full + "]}\n" + header + `"kvs":[` + bare + `]}`, says: "line 2: the listing has no values"},
		{text: header + `"kvs":[` + full + "," + bare + `]}`, want: pairs{"a": "1", "b": ""}, says: "the entry has no value"},
		{text: header + `"count":5}`, says: "--count-only"},
		{text: header + `"kvs":[` + full + `],"count":"2"}`, want: a, says: "counted more keys"},
		{text: header + `"kvs":[{"key":"YQ==","value":"true"}]}`, want: pairs{"a": "\xb6\xbb\x9e"}, says: "is not text"},
		{text: header + `"kvs":[{"key":"a/b","value":"MQ=="}]}`, says: "has base64 there"},
		{text: `{"count":1,"kvs":[` + full + `]}`, want: a},
		{text: "[" + full + "]", want: a},
		{text: "[" + bare + "]", says: "--keys-only"},
		{text: full + "\n", want: a, says: "decoded from base64"},
		{text: bare + "\n" + bare, says: "--keys-only"},
		{text: `{"key":"YQ==","value":"MQ=="}` + "\n" + `{"key":"Yg==","value":""}`, want: pairs{"YQ==": "MQ==", "Yg==": ""}, says: "look like base64"},
		{text: `{"key":"YQ==","value":"MQ=="}`, o: Options{Format: Etcd}, want: a},

		{text: `[{"LockIndex":0,"Key":"a","Flags":0,"Value":"MQ==","ModifyIndex":7},{"Key":"b/","Value":null}]`, want: pairs{"a": "1", "b/": ""}},
		{text: `{"key":"a","flags":0,"value":"MQ=="}`, want: a, says: "decoded from base64"},
		{text: `[{"key":"a","flags":0}]`, says: "has no value"},
		{text: `[{"key":"a","flags":0,"value":1234}]`, says: "has base64 there"},
		{text: `[{"key":"a","flags":0,"value":"MQ==","namespace":"n"}]`, want: a, says: `"namespace" is left out`},
		{text: `[{"key":"a","value":"1"},{"key":"b","flags":0,"value":"MQ=="}]`, want: pairs{"a": "1", "b": "MQ=="}, says: "--format consul"},

		{text: `{"key":"a","value":"1","version":"7","revision":2,"create_revision":2,"writes":1}`, want: a, says: `"revision" is left out`},
		{text: `{"key":"a","version":"7"}`, says: `no member "value"`},
		{text: `{"key":"a","value":"1"}`, want: a, says: "--format json"},
		{text: `{"items":[{"key":"a","value":"1"}]}`, want: pairs{"items": `[{"key":"a","value":"1"}]`}, says: "--records"},
		{text: `{"":"1"}`, o: Options{Prefix: "a"}, want: a, says: "the prefix alone"},
		{text: `{"a":null}`, want: pairs{"a": "null"}, says: "null is stored"},
		{text: `{"id":1,"id":2}`, o: Options{Key: "id"}, says: "two members named"},
	})
}

func TestTemplatesAndRecords(t *testing.T) {
	const ada, users = `{"id":7,"at":{"land":"uk"},"tags":["x"]}`, `{"page":{"n":[1]},"data":{"users":[` + `{"id":7,"at":{"land":"uk"},"tags":["x"]}` + `]}}`
	checkReadings(t, []reading{
		{text: "Land;Order No;n\nde;7;x\n", o: Options{KeyTemplate: "{{{land}}}/{ order_no }", Value: "n"}, want: pairs{"{de}/7": "x"}},
		{text: "a,b\n1,\n", o: Options{KeyTemplate: "{a}/{b}"}, says: `line 2: the column "b" is empty`},
		{text: "a,b\n1,2\n", o: Options{KeyTemplate: "{a}/{c}"}, says: `no column "c"`},
		{text: "a,b\n1,23\n12,3\n", o: Options{KeyTemplate: "{a}{b}"}, says: "has another value"},
		{text: "a,b\n1,2\n", o: Options{Key: "{a}/{b}"}, says: "--key-template"},
		{text: "a\n", o: Options{KeyTemplate: "{a"}, says: "between { and }"},
		{text: "a\n", o: Options{KeyTemplate: "a"}, says: "names in braces"},
		{text: ada, o: Options{KeyTemplate: "{at.land}/{id}", Value: "tags.0"}, want: pairs{"uk/7": "x"}},
		{text: ada, o: Options{KeyTemplate: "{at}"}, says: "a key is a string or a number"},
		{text: `{"a":"","b":1}`, o: Options{KeyTemplate: "{a}/{b}"}, says: "is empty"},
		{text: `{"a.b":1,"a":{"b":2}}`, o: Options{Key: "a.b", Value: "a"}, want: pairs{"1": `{"b":2}`}, says: `"a.b" counts`},
		{text: users, o: Options{Key: "id"}, says: "--records"},
		{text: users + "\n" + `{"data":{"users":null}}`, o: Options{Records: "data.users", Key: "at.land"}, want: pairs{"uk": ada}},
		{text: users, o: Options{Records: "data.people", Key: "id"}, says: `no member "people" among "users"`},
		{text: `{"teams":[{"users":[{"id":1}]},{"users":{"x":{"id":2}}}]}`, o: Options{Format: JSON, Records: "teams.users", Key: "id"},
			want: pairs{"1": `{"id":1}`, "2": `{"id":2}`}},
		{text: `{"items":[{"key":"a","value":"1"}]}`, o: Options{Records: "items"}, want: pairs{"a": "1"}},
		{text: `{"kind":"ConfigMap","data":{"a":"1"}}`, o: Options{Records: "data"}, want: pairs{"a": "1"}},
		{text: "key,value\n", o: Options{Records: "data"}, says: "--records is for JSON"},
	})
}

func TestFormatOfAnExport(t *testing.T) {
	for path, want := range map[string]Format{
		"": JSONLines, "/dev/stdout": JSONLines, "keys.bak": JSONLines, "keys.2026-12-31": JSONLines, "a.d/.keys": JSONLines, "tmp.Xq3vT9kLm2": JSONLines,
		"KEYS.CSV": CSV, ".env.local": Env, "a.properties": Properties, "keys.xlsx": "", "keys.YAML": "", "keys.csv.gz": "", "keys.7z": "",
	} {
		if got, note, err := ExportFormat(path, ""); got != want || (err != nil) != (want == "") || note != "" {
			t.Errorf("%s: got %q, %q, %v", path, got, note, err)
		}
	}
	for path, noted := range map[string]bool{"": false, "keys.json": false, "keys.csv": true, "keys.xlsx": true} {
		if got, note, err := ExportFormat(path, Consul); got != Consul || err != nil || (note != "") != noted {
			t.Errorf("%s as consul: got %q, %q, %v", path, got, note, err)
		}
	}
}
