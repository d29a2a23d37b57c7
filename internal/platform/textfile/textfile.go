// Package textfile reads user-edited text files: UTF-8, or UTF-16 with a byte order mark. It rejects other input, and
// reports the line and the remedy. It does not interpret the contents, is stateless, and is safe for concurrent use.
package textfile

import (
	"bytes"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skep-dev/skep/internal/core/spelling"
)

// maxFile is far above the size of hand-written files.
const maxFile = 16 << 20

// loneCR matches a carriage return that ends a line by itself. Most parsers would read all such lines as one.
var loneCR = regexp.MustCompile(`\r[^\r\n]`)

// Decode returns a text file as UTF-8 without a byte order mark. Its lines end with LF or CRLF.
func Decode(name string, data []byte) ([]byte, error) {
	if len(data) > maxFile {
		return nil, fmt.Errorf("%s is larger than %d MB, the limit for such a file: shorten it, or check the path", name, maxFile>>20)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", name, err)
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		fault := faultOf(line)
		if fault != "" {
			return nil, fmt.Errorf("%s: line %d %s", name, number, fault)
		}
	}
	return text, nil
}

// faultOf says why a decoded line is unreadable and what to do, or returns "".
func faultOf(line []byte) string {
	switch {
	case bytes.IndexByte(line, 0) >= 0:
		return "has NUL bytes, perhaps it is UTF-16 without a byte order mark: save the file as UTF-8"
	case !utf8.Valid(line):
		return "is not UTF-8, perhaps it uses a Windows or Latin code page: save the file as UTF-8"
	case loneCR.Match(line):
		return "ends with a carriage return alone: save the file with LF or CRLF line endings"
	}
	return ""
}

// Explain attributes a YAML parser error to a cause that users can hardly see, such as a tab or a no-break space, in the
// last line that the error names or in the line before. It returns nil if there is none; the parser's own error applies
// then.
func Explain(name string, data []byte, err error) error {
	if strings.Contains(err.Error(), "invalid Unicode character escape code") {
		return fmt.Errorf(`%s: %w: if it is JSON's pair of \u escapes for a character such as an emoji, write the character itself`, name, err)
	}
	found := regexp.MustCompile(`line (\d+)`).FindAllStringSubmatch(err.Error(), -1)
	if len(found) == 0 {
		return nil
	}
	last, _ := strconv.Atoi(found[len(found)-1][1]) // digits
	number := 0
	for line := range bytes.Lines(data) {
		number++
		if number != last && number != last-1 {
			continue
		}
		indent := line[:len(line)-len(bytes.TrimLeft(line, " \t"))]
		if bytes.Contains(indent, []byte("\t")) {
			return fmt.Errorf("%s: line %d is indented with a tab: use spaces", name, number)
		}
		if bytes.Contains(line, []byte("\u00a0")) {
			return fmt.Errorf("%s: line %d has a no-break space, perhaps copied from a web page: type a space in its place", name, number)
		}
	}
	return nil
}

// Similar returns the word in a list that is the most likely correction of a mistyped one, or "" if none is close.
func Similar(typed string, words []string) string { return spelling.Nearest(typed, words) }
