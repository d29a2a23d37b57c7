package ui

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// word matches a time in UTC, or what may be the name of an object in a sentence.
var word = regexp.MustCompile(`\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:Z| UTC)|[\w](?:[\w.-]*\w)?`)

// prose formats a sentence of the API. Digests are shortened, text in backquotes becomes code, times become local, and the
// first mention of each of the links' texts becomes that link.
func prose(sentence string, links ...span) cell {
	var out cell
	links = slices.Clone(links)
	parts := strings.Split(planfmt.ShortDigests(sentence), "`")
	if len(parts)%2 == 0 { // the backquotes are not in pairs
		parts = []string{strings.Join(parts, "`")}
	}
	for i, part := range parts {
		if i%2 == 1 {
			out = append(out, code(part))
			continue
		}
		done := 0
		for _, at := range word.FindAllStringIndex(part, -1) {
			found := part[at[0]:at[1]]
			if t, err := time.Parse(time.RFC3339, strings.Replace(strings.Replace(found, " UTC", "Z", 1), " ", "T", 1)); err == nil {
				out, done = append(out, text(part[done:at[0]]), when(t)), at[1]
			} else if j := slices.IndexFunc(links, func(l span) bool { return l.Text == found }); j >= 0 {
				out, done = append(out, text(part[done:at[0]]), links[j]), at[1]
				links = slices.Delete(links, j, j+1)
			}
		}
		if done < len(part) {
			out = append(out, text(part[done:]))
		}
	}
	return out
}

// capitalized starts a sentence with a capital letter, unless its first word is a name such as shop_db or web.1.
func capitalized(sentence string) string {
	first, _, _ := strings.Cut(sentence, " ")
	r, size := utf8.DecodeRuneInString(sentence)
	if size == 0 || strings.ContainsAny(first, "_./0123456789") {
		return sentence
	}
	return string(unicode.ToUpper(r)) + sentence[size:]
}

// imageName is an image without the digest that clients add to a tag.
func imageName(image string) string {
	name, _, pinned := strings.Cut(image, "@")
	if pinned && !strings.Contains(name[strings.LastIndex(name, "/")+1:], ":") {
		return image // there is nothing else to know it by
	}
	return name
}

// imageSpan shows the short name of an image, with the whole reference as its tooltip.
func imageSpan(image string) span {
	if image == "" {
		return none()
	}
	return span{Kind: "code", Text: shortID(planfmt.ShortDigests(imageName(image))), Title: image}
}

// shortID shortens a bare digest, and returns other texts unchanged.
func shortID(id string) string {
	const prefix, shown = "sha256:", 12
	if strings.HasPrefix(id, prefix) && len(id) > len(prefix)+shown {
		return id[:len(prefix)+shown]
	}
	return id
}

func countMore(n int) string { return fmt.Sprintf("%d more", n) }

func number[N int | uint32 | uint64](n N) span { return text(fmt.Sprint(n)) }

func ratio[N int | uint64](n, of N) string { return fmt.Sprintf("%d / %d", n, of) }

func cpuText(n float64) string {
	if n > 0 && n < 0.005 {
		return "<0.01"
	}
	return strconv.FormatFloat(math.Round(n*100)/100, 'f', -1, 64)
}

// scaled formats an amount in the largest unit that it reaches, with one decimal below 100.
func scaled(n, base float64, units ...string) string {
	for ; n >= base && len(units) > 1; units = units[1:] {
		n /= base
	}
	if n >= 100 {
		n = math.Round(n)
	}
	return strconv.FormatFloat(math.Round(n*10)/10, 'f', -1, 64) + " " + units[0]
}

func memoryText(n float64) string { return scaled(n, 1024, "B", "KiB", "MiB", "GiB", "TiB", "PiB") }

// sizeText formats the size of data on a disk, in decimal units as the commands do.
func sizeText(n float64) string {
	return scaled(n, 1000, "B", "kB", "MB", "GB", "TB", "PB")
}

func rateText(n float64) string { return sizeText(n) + "/s" }

// amounts describes a reservation, a limit or a capacity.
func amounts(r *api.Resources) string {
	var list []string
	if n := r.GetNanoCpus(); n == 1e9 {
		list = append(list, "1 CPU")
	} else if n > 0 {
		list = append(list, fmt.Sprintf("%g CPUs", float64(n)/1e9))
	}
	if n := r.GetMemoryBytes(); n > 0 {
		list = append(list, memoryText(float64(n))+" of memory")
	}
	return strings.Join(list, ", ")
}

// plain returns an error's text without the prefixes that clients and transports add.
func plain(err error) string {
	text := err.Error()
	if _, after, ok := strings.Cut(text, " desc = "); ok {
		text = after
	}
	return strings.TrimPrefix(text, "Error response from daemon: ")
}

func sortedSet(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}
