package transfer

import (
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

func TestTableComesBackAsItWas(t *testing.T) {
	for _, table := range []string{
		"Name,ID,Zip,'=Sum\n\"Zoë \"\"Z\"\"\",007,01234,'=1+1\n\"two\nlines\",8,,-5\n",
		strings.Replace(numbered(kv.ScanItemsMax+1), "key", "ID", 1),
	} {
		c := newCluster(t)
		if _, err := checkedWith(t, table, Options{Key: "id", Prefix: "t/"}).Import(t.Context(), c.Client, bulk.Refuse, &bulk.Progress{}); err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		out, err := Export(t.Context(), c.Client, &got, ExportOptions{Format: CSV, Prefix: "t/", Table: true}, &bulk.Progress{})
		if err != nil || got.String() != table || out.Reduced > 0 || len(out.Notes) > 0 {
			t.Errorf("got %.200q, %+v, %v", got.String(), out, err)
		}
	}
}

func TestAnyCellsSurviveATable(t *testing.T) {
	pieces := []string{"a", "=", "-", "--", "'", `"`, " ", "\t", "\n", "\r", ",", ";", `\`, "#", "base64:", "\x00"}
	random := rand.New(rand.NewPCG(3, 4))
	c, want := newCluster(t), pairs{}
	var ops []client.Op
	for i := range 500 {
		key := string(rune(0x4e00 + i))
		value := appendString([]byte(`{"id":`), key)
		for _, name := range []string{"x", "y"} {
			text := ""
			for range random.IntN(6) {
				text += pieces[random.IntN(len(pieces))]
			}
			value = appendString(append(value, `,"`+name+`":`...), text)
		}
		want[key] = string(value) + "}"
		ops = append(ops, client.PutOp(key, []byte(want[key])))
	}
	if _, err := c.Batch(t.Context(), ops); err != nil {
		t.Fatal(err)
	}
	for _, format := range []Format{CSV, TSV} {
		if got, _, err := parse("-", c.export(t, ExportOptions{Format: format, Table: true}), Options{Key: "id"}); err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: %d keys, %v", format, len(got), err)
		}
	}
}

func TestTableOfOtherValues(t *testing.T) {
	for _, c := range []struct {
		values     pairs
		want, says string
	}{
		{pairs{"a": `{"x":"1","z":2}`, "b": `{"w":null,"x":"+1","y":{"n": 1}}`}, "key,w,x,y,z\na,,1,,2\nb,null,'+1,\"{\"\"n\"\":1}\",\n", "not strings"},
		{pairs{"a": `{"key":"1"}`}, "", "--key-column"},
		{pairs{"a": `{"x":"a"}`, "b": "text"}, "", `the value of "b" is not a JSON object`},
		{pairs{"a": `{"x":"a","x":"b"}`}, "", "twice"},
		{pairs{}, "", ""},
	} {
		db := newCluster(t)
		for key, value := range c.values {
			db.put(t, key, value, client.PutOptions{})
		}
		var got strings.Builder
		out, err := Export(t.Context(), db.Client, &got, ExportOptions{Format: CSV, Table: true}, &bulk.Progress{})
		if err != nil {
			out.Notes = []string{err.Error()}
		}
		if got.String() != c.want || !strings.Contains(strings.Join(out.Notes, "\n"), c.says) {
			t.Errorf("%q: got %q, %q", c.values, got.String(), out.Notes)
		}
	}
}
