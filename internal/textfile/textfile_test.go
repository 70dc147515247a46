package textfile

import "testing"

func TestDecode(t *testing.T) {
	for in, want := range map[string]string{
		"":                        "",
		"aü":                      "aü",
		"a\xff\x00":               "a\xff\x00",
		"\xef\xbb\xbfaü":          "aü",
		"\xef\xbb\xbfa\xff":       "a\xff",
		"\xff\xfea\x00\xfc\x00":   "aü",
		"\xfe\xff\x00a\x00\xfc":   "aü",
		"a\xef\xbb\xbf, not here": "a\xef\xbb\xbf, not here",
	} {
		if got := string(Decode([]byte(in))); got != want {
			t.Errorf("Decode(%q) = %q, want %q", in, got, want)
		}
	}
}
