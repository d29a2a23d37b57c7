package responses

import (
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

// outcomes reads responses, oldest first, in which x is a failure.
func outcomes(text string, age float64) *skepv1.Outcomes {
	bits, _ := strconv.ParseUint(strings.NewReplacer(".", "0", "x", "1").Replace(text), 2, 32)
	return &skepv1.Outcomes{Count: uint32(len(text)), Failures: uint32(bits), Age: age}
}

// urls reads entries of the form URL=RESPONSES[@AGE].
func urls(text string) []*skepv1.RouteResponses {
	r := &skepv1.RouteResponses{Route: "shop.test"}
	for entry := range strings.FieldsSeq(text) {
		url, rest, _ := strings.Cut(entry, "=")
		path, _, _ := strings.Cut(url, "?")
		responses, ageText, _ := strings.Cut(rest, "@")
		age, _ := strconv.ParseFloat(ageText, 64)
		r.Urls = append(r.Urls, &skepv1.URLResponses{
			Path: uint64(crc32.ChecksumIEEE([]byte(path))), Url: uint64(crc32.ChecksumIEEE([]byte(url))),
			Outcomes: outcomes(responses, age), Worked: strings.Contains(responses, "."),
		})
	}
	return []*skepv1.RouteResponses{r}
}

func TestRegression(t *testing.T) {
	const flood = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"
	var queries string
	for i := range 20 {
		queries += fmt.Sprintf(" /?%d=x", i)
	}
	for _, c := range []struct {
		name, before, after string
		fails               bool
	}{
		{"all fail", "/=.@3600", "/=xxxxxxxxxx", true},
		{"most fail", "/=... /a=. /b=.", "/=xx.xxx.xx /a=xxx /b=...", true},
		{"two routers have enough together", "/=.", "/=xxxxx /=xxxxx", true},
		{"each request has another query", "/?a=. /?b=.", queries, true},
		{"a URL that never worked hides nothing", "/=.@9 /broken=" + flood, "/=xxxxxxxxxx /broken=" + flood, true},
		{"an outage that has ended hides nothing", "/=.xx...@1 /a=.x@60", "/=xxxxxxxxxx", true},
		{"the new tasks have recovered", "/=...", "/=xxxxxxxxxxxx...", false},
		{"they have recovered, and each request has another query", "/?a=.", strings.ReplaceAll(queries, "x", "x@5") + " /?x=. /?y=. /?z=.", false},
		{"too few", "/=...", "/=xxxxxxxxx", false},
		{"half fail", "/=...", "/=" + strings.Repeat(".x", 16), false},
		{"the failures are old", "/=...@200", "/=xxxxxxxxxx@100", false},
		{"the old tasks had no requests", "", "/=" + flood, false},
		{"a flood of a URL that was broken", "/=. /broken=xx", "/broken=" + flood, false},
		{"a flood of a new URL", "/=.", "/new=" + flood, false},
		{"a flood of a new query", "/=.", "/?bad=" + flood, false},
		{"a flood of many queries", "/=.", "/=." + queries, false},
		{"a flood of the only URL that has broken", "/=. /a=.", "/=. /a=" + flood, false},
		{"an earlier outage", "/=..........xx", "/=" + flood, false},
		{"an earlier outage that another path has shown", "/=....@60 /a=..x@5", "/=" + flood, false},
		{"an earlier outage that another router has seen", "/=....@60 /=x@5", "/=" + flood, false},
	} {
		if got := Regression(urls(c.before), urls(c.after), false); (got != nil) != c.fails {
			t.Errorf("%s: %v", c.name, got)
		}
	}
	broken := urls(strings.ReplaceAll(strings.ReplaceAll(queries, "?", "?old"), "x", "x@30"))
	broken[0].SpecVersion = 1
	if Regression(append(broken, urls("/?a=. /?b=.")...), urls(queries), false) == nil {
		t.Error("a broken version before the old one hides the failures")
	}
}

func TestRegressionOfNewPaths(t *testing.T) {
	const failures = "xxxxxxxxxxxx"
	var items string
	for i := range len(failures) {
		items += fmt.Sprintf(" /item/%d=x", i)
	}
	for _, c := range []struct {
		// all are the last responses of the route, including those with a status 4xx.
		name, before, after, all string
		fails                    bool
	}{
		{"each request has another path", "/item/a=. /item/b=.", items, failures, true},
		{"the only known path fails too", "/=.", items + " /=x", failures, true},
		{"a known path works", "/=.", items + " /=.", failures, false},
		{"one new path is repeated", "/=.", "/new=" + failures, failures, false},
		{"one new path has many queries", "/=.", strings.ReplaceAll(items, "/item/", "/new?"), failures, false},
		{"a scanner mostly gets 404", "/=.", items, strings.Repeat("..x", 10), false},
		{"the new tasks have recovered", "/item/a=.", items + " /a=. /b=. /c=.", failures + "...", false},
		{"the old tasks failed too", "/item/a=x /item/b=x /=.", items, failures, false},
		{"the old tasks had no requests", "", items, failures, false},
	} {
		after := urls(c.after)
		after[0].Outcomes = outcomes(c.all, 0)
		if got := Regression(urls(c.before), after, false); (got != nil) != c.fails {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestFailing(t *testing.T) {
	at := func(version uint64, responses string, age float64) *skepv1.RouteResponses {
		return &skepv1.RouteResponses{Route: "shop.test", SpecVersion: version, Outcomes: outcomes(responses, age)}
	}
	for _, c := range []struct {
		name  string
		list  []*skepv1.RouteResponses
		fails bool
	}{
		{"on two routers", []*skepv1.RouteResponses{at(2, "xxx..", 0), at(2, "xxx..", 30)}, true},
		{"too few", []*skepv1.RouteResponses{at(2, "xxxxxxxxx", 0)}, false},
		{"half", []*skepv1.RouteResponses{at(2, "xxxxx.....", 0)}, false},
		{"long ago", []*skepv1.RouteResponses{at(2, "xxxxxxxxxx", 301)}, false},
		{"on tasks that are gone", []*skepv1.RouteResponses{at(1, "xxxxxxxxxx", 0), at(2, ".", 0)}, false},
		{"across a release", []*skepv1.RouteResponses{at(1, "xxxxxxxxxx", 20), at(2, "x", 0)}, true},
		{"just before a release", []*skepv1.RouteResponses{at(1, "xxxxxxxxxx", 1)}, true},
		{"before a release", []*skepv1.RouteResponses{at(1, "xxxxxxxxxx", 6)}, false},
		{"on a router that is no longer used", []*skepv1.RouteResponses{at(2, "xxxxxxxxxx", 100), at(2, ".", 0)}, false},
	} {
		if got := Failing(c.list, func(version uint64) bool { return version == 2 }); (len(got) > 0) != c.fails {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
