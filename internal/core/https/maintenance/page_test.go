package maintenance

import (
	"strings"
	"testing"
)

func TestReadPage(t *testing.T) {
	const html, text = "text/html; charset=utf-8", "text/plain; charset=utf-8"
	largest := strings.Repeat("x", MaxPageBytes)
	for name, c := range map[string]struct{ file, page, mediaType, refusal string }{
		"document":        {file: "<!doctype html>\r\nsoon", page: "<!doctype html>\r\nsoon", mediaType: html},
		"fragment":        {file: "Back soon.<br/>Bye", page: "Back soon.<br/>Bye", mediaType: html},
		"address":         {file: "Ask <ops@example.com>", page: "Ask <ops@example.com>", mediaType: text},
		"byte order mark": {file: "\ufeff<h1 class=a>é", page: "<h1 class=a>é", mediaType: html},
		"UTF-16":          {file: "\xff\xfe<\x00p\x00>\x00\xe9\x00", page: "<p>é", mediaType: html},
		"code page":       {file: "<meta charset=latin1>\xe9", page: "<meta charset=latin1>\xe9", mediaType: "text/html"},
		"largest":         {file: largest, page: largest, mediaType: text},
		"too large":       {file: largest + "x", refusal: "larger than 512 KiB"},
		"blank":           {file: "\ufeff\r\n", refusal: "empty"},
		"image":           {file: "\x89PNG\r\n\x1a\n\x00\x00", refusal: "neither HTML nor plain text"},
		"rich text":       {file: `{\rtf1\ansi soon}`, refusal: "neither HTML nor plain text"},
	} {
		page, mediaType, err := readPage([]byte(c.file))
		if string(page) != c.page || mediaType != c.mediaType || (err != nil) != (c.refusal != "") {
			t.Errorf("%s: %.40q, %q, %v", name, page, mediaType, err)
		} else if err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v, want %q", name, err, c.refusal)
		}
	}
}
