package transfer

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Format is a file format.
type Format string

// The formats. All of them can be imported and exported.
const (
	JSONLines  Format = "jsonl"      // an object for each key; the only lossless format
	CSV        Format = "csv"        // a table; on import, with any usual delimiter
	TSV        Format = "tsv"        // the same, with tabs
	JSON       Format = "json"       // one object whose members are the keys
	Env        Format = "env"        // NAME=value
	Properties Format = "properties" // as java.util.Properties reads it
	Consul     Format = "consul"     // as written by 'consul kv export'
	Etcd       Format = "etcd"       // as written by 'etcdctl get -w json'
)

// Formats lists the names of the formats.
var Formats = []string{
	string(JSONLines), string(CSV), string(TSV), string(JSON), string(Env), string(Properties), string(Consul), string(Etcd),
}

func (f Format) isTable() bool { return f == CSV || f == TSV }

func (f Format) isJSON() bool { return f == JSONLines || f == JSON || f == Consul || f == Etcd }

// ParseFormat returns the format with a name or file extension.
func ParseFormat(name string) (Format, error) {
	switch name = strings.ToLower(name); {
	case slices.Contains(Formats, name):
		return Format(name), nil
	case name == "ndjson":
		return JSONLines, nil
	case name == "tab":
		return TSV, nil
	}
	return "", errors.New("want one of " + strings.Join(Formats, ", "))
}

// FormatOf returns the format that a file's name suggests, "" if there is none.
func FormatOf(path string) Format {
	if f, err := ParseFormat(strings.TrimPrefix(filepath.Ext(path), ".")); err == nil {
		return f
	}
	if strings.HasPrefix(strings.ToLower(filepath.Base(path)), ".env.") { // .env.local
		return Env
	}
	return ""
}

var (
	// typeExtension leaves out dates, numbers and the random ends of temporary files.
	typeExtension    = regexp.MustCompile(`^\.7?[a-z][a-z0-9]{0,7}$`)
	neutralExtension = regexp.MustCompile(`^\.(txt|text|dat|data|out|dump|export|backup|bak|old|new|orig|tmp|temp|part|log)$`)
)

// foreignExtension returns the extension of a name if it stands for a format that is not one of ours.
func foreignExtension(path string) string {
	name := strings.ToLower(strings.TrimPrefix(filepath.Base(path), "."))
	if ext := filepath.Ext(name); FormatOf(path) == "" && typeExtension.MatchString(ext) && !neutralExtension.MatchString(ext) {
		return ext
	}
	return ""
}

// ExportFormat returns the format in which a file is written: the chosen one, or else that of its name.
// It returns a note if the name promises another format than the chosen one, and an error if it promises
// one that cannot be written.
func ExportFormat(path string, chosen Format) (f Format, note string, err error) {
	named, foreign := FormatOf(path), foreignExtension(path)
	switch {
	case chosen == "" && foreign != "":
		return "", "", fmt.Errorf("cannot write %s files: use a name that ends in .jsonl, .json, .csv (for spreadsheets), .tsv, .env or .properties, "+
			"or choose the content with --format", foreign)
	case chosen == "" && named == "":
		return JSONLines, "", nil
	case chosen == "":
		return named, "", nil
	case foreign != "", named != "" && named != chosen && (named != JSON || chosen != Consul && chosen != Etcd):
		note = fmt.Sprintf("the file has the format %s, although its name suggests another", chosen)
	}
	return chosen, note, nil
}
