package bundle

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"
)

// hidden stands for a key that was removed.
const hidden = "(hidden)"

// keyInText matches the forms that keys have in the texts of events, problems and errors: a quoted string,
// which may have been cut off, or more hexadecimal digits than a node's id has.
var keyInText = regexp.MustCompile(`(?s)"(\\.?|[^"\\])*"?|[0-9a-f]{17,}`)

// redactedText returns a sentence, without keys unless they are wanted.
func redactedText(text string, keys bool) string {
	if keys || !strings.Contains(text, " ") { // names and ids are no sentences
		return text
	}
	return keyInText.ReplaceAllLiteralString(text, hidden)
}

// redactedJSON returns a document as indented JSON without tokens, and without keys unless they are wanted. It
// goes by the names of members, which are the same in all documents of the API.
func redactedJSON(document any, keys bool) ([]byte, error) {
	text, err := json.Marshal(document)
	if err != nil {
		return nil, err
	}
	var tree any
	in := json.NewDecoder(bytes.NewReader(text))
	in.UseNumber()
	if err := in.Decode(&tree); err != nil {
		return nil, err
	}
	text, err = json.MarshalIndent(redacted(tree, keys), "", "  ")
	return append(text, '\n'), err
}

func redacted(v any, keys bool) any {
	switch v := v.(type) {
	case string:
		return redactedText(v, keys)
	case []any:
		for i := range v {
			v[i] = redacted(v[i], keys)
		}
	case map[string]any:
		for name, member := range v {
			switch strings.TrimSuffix(name, "_b64") {
			case "token", "token_name":
				delete(v, name)
			case "key", "prefix", "start", "end":
				if !keys && member != "" {
					v[name] = hidden
				}
			default:
				v[name] = redacted(member, keys)
			}
		}
	}
	return v
}
