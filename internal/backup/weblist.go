package backup

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	errNoList    = errors.New("the response is not a list of files")
	errShortList = errors.New("the list of files is incomplete")
)

// nameIn returns the last element of a link.
func nameIn(link string) string {
	u, err := url.Parse(strings.TrimSpace(link))
	if err != nil {
		return ""
	}
	return path.Base(u.Path)
}

// davNames returns the names in the response to PROPFIND (RFC 4918, section 9.1).
func davNames(body []byte, dir string) (names []string, err error) {
	in := xml.NewDecoder(bytes.NewReader(body))
	in.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // the names are ASCII
	for {
		token, err := in.Token()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%w: %w", errShortList, err)
		}
		start, ok := token.(xml.StartElement)
		if !ok || start.Name.Local != "response" {
			continue
		}
		var entry struct {
			Href   string `xml:"href"`
			Status string `xml:"status"`
		}
		if err := in.DecodeElement(&entry, &start); err != nil {
			return nil, fmt.Errorf("%w: %w", errShortList, err)
		}
		if strings.Contains(entry.Status, " 507") { // how a server marks a result that it has cut short
			return nil, errShortList
		}
		names = append(names, nameIn(entry.Href))
	}
	if len(names) == 0 { // even an empty directory lists itself
		return nil, errNoList
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == dir }), nil
}

var (
	linkPattern     = regexp.MustCompile(`(?i)href\s*=\s*["']?([^"'<>\s]+)`)
	nextPagePattern = regexp.MustCompile(`(?i)\brel\s*=\s*["']?next\b`)
	tagPattern      = regexp.MustCompile(`<[^>]*>`)
)

// pageNames returns the names of a backup's files on the page that a web server makes of a
// directory. Such pages follow no standard, so it accepts only what looks like a whole one.
func pageNames(body []byte, dir string) (names []string, err error) {
	page := string(body)
	if cutOff(page) || nextPagePattern.MatchString(page) {
		return nil, errShortList
	}
	upward := false
	for _, link := range linkPattern.FindAllStringSubmatch(page, -1) {
		name := nameIn(link[1])
		upward = upward || name == ".." || name == dir
		if baseVersion(name) != 0 {
			names = append(names, name)
		}
	}
	// The page of an empty directory links to itself or its parent, shows its path, or is blank.
	text := strings.TrimSpace(tagPattern.ReplaceAllString(page, " "))
	blank := text == "" && !strings.Contains(page, "<script")
	if len(names) == 0 && !upward && !blank && !strings.Contains(text, "/"+dir) {
		return nil, errNoList
	}
	if len(names) == 0 && strings.Contains(text, fileExt) { // files, but no links to them
		return nil, errNoList
	}
	return names, nil
}

// cutOff reports whether a page ends inside a tag, or inside an element that holds a list.
func cutOff(page string) bool {
	page = strings.ToLower(page)
	for _, element := range []string{"html", "pre", "table", "ul", "a"} {
		opened := max(strings.LastIndex(page, "<"+element+">"), strings.LastIndex(page, "<"+element+" "))
		if opened > strings.LastIndex(page, "</"+element+">") {
			return true
		}
	}
	return strings.LastIndexByte(page, '<') > strings.LastIndexByte(page, '>')
}
