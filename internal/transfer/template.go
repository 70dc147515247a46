package transfer

import (
	"fmt"
	"strings"
)

// template makes a key of the columns or members of a record.
type template struct {
	names []string
	texts []string // before each name, and after the last
}

// nameTemplate returns the template of a key that is one column or member.
func nameTemplate(name string) template { return template{[]string{name}, []string{"", ""}} }

// parseTemplate reads text with names in braces. {{ and }} stand for braces.
func parseTemplate(text string) (template, error) {
	t := template{texts: []string{""}}
	for rest := text; rest != ""; {
		last := &t.texts[len(t.texts)-1]
		switch name, after, closed := strings.Cut(rest[1:], "}"); {
		case strings.HasPrefix(rest, "{{"), strings.HasPrefix(rest, "}}"):
			*last, rest = *last+rest[:1], rest[2:]
		case rest[0] != '{' && rest[0] != '}':
			*last, rest = *last+rest[:1], rest[1:]
		case rest[0] == '}' || !closed || strings.TrimSpace(name) == "" || strings.Contains(name, "{"):
			return t, fmt.Errorf("--key-template %q: want a name between { and }; write {{ or }} for a brace", text)
		default:
			t.names, t.texts, rest = append(t.names, strings.TrimSpace(name)), append(t.texts, ""), after
		}
	}
	if len(t.names) == 0 {
		return t, fmt.Errorf("--key-template %q: want names in braces, such as '{country}/{id}'", text)
	}
	return t, nil
}

// key returns the key of a record. part returns the text for the i-th name.
func (t template) key(part func(i int) (string, error)) (string, error) {
	key := t.texts[0]
	for i := range t.names {
		text, err := part(i)
		if err != nil {
			return "", err
		}
		key += text + t.texts[i+1]
	}
	return key, nil
}
