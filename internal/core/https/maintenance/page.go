package maintenance

import (
	"bytes"
	"regexp"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skep-dev/skep/internal/core/model"
)

// MaxPageBytes bounds the file of a page. It leaves room for an embedded logo, and keeps the record within a raft entry.
const MaxPageBytes = 512 << 10

// htmlTag matches a tag, but not an address in angle brackets, such as <ops@example.com>.
var htmlTag = regexp.MustCompile(`(?i)<(!doctype|/?[a-z][a-z0-9]*(\s[^<>]*)?/?>)`)

// CheckPage returns why routers cannot serve a file as a page, or nil.
func CheckPage(file []byte) error {
	_, _, err := readPage(file)
	return err
}

// readPage returns what routers serve for a file, and its media type. Text in a code page stays as it is, for the browser
// to decode.
func readPage(file []byte) (page []byte, mediaType string, err error) {
	page, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	switch {
	case max(len(file), len(page)) > MaxPageBytes:
		return nil, "", model.Invalidf("the page is larger than %d KiB: use smaller images, or load them from another host", MaxPageBytes>>10)
	case err != nil || isDocumentOrBinary(page):
		return nil, "", model.Invalidf("the page is neither HTML nor plain text: save it as one of those, in UTF-8")
	case len(bytes.TrimSpace(page)) == 0:
		return nil, "", model.Invalidf("the page is empty: write a text into it, or omit it for the default page")
	}
	mediaType = "text/plain"
	if htmlTag.Match(page) {
		mediaType = "text/html"
	}
	if utf8.Valid(page) {
		mediaType += "; charset=utf-8"
	}
	return page, mediaType, nil
}

func isDocumentOrBinary(data []byte) bool {
	begins := func(signature string) bool { return bytes.HasPrefix(data, []byte(signature)) }
	return bytes.IndexByte(data, 0) >= 0 || slices.ContainsFunc([]string{`{\rtf`, "%PDF-"}, begins)
}
