package logs

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const failedRequest = "203.0.113.9 GET shop.test/a/b HTTP/2.0 502 16B 1000.3ms web.2 id=a=1 connection refused"

func TestParseAccess(t *testing.T) {
	for line, want := range map[string]Access{
		failedRequest: {"203.0.113.9", "GET", "shop.test", "/a/b", "HTTP/2.0", 502, 16, 1000.3, "a=1", "web.2", "connection refused"},
		"- PUT shop.test/ HTTP/1.1 401 17B 0.0ms -":                           {"", "PUT", "shop.test", "/", "HTTP/1.1", 401, 17, 0, "", "", ""},
		"- GET a/ HTTP/1.1 200 1B 0.0ms web.1 id=7":                           {"", "GET", "a", "/", "HTTP/1.1", 200, 1, 0, "7", "web.1", ""},
		"- GET a/ HTTP/1.1 503 1B 0.0ms - no task":                            {"", "GET", "a", "/", "HTTP/1.1", 503, 1, 0, "", "", "no task"},
		"7 requests were not logged, because the daemon was down or too slow": {},
	} {
		got, ok := ParseAccess(line)
		if diff := cmp.Diff(want, got); diff != "" || ok != (want != Access{}) {
			t.Errorf("%s: ok=%t %s", line, ok, diff)
		}
	}
}

// Any line that parses can be printed as JSON.
func FuzzParseAccess(f *testing.F) {
	f.Add(failedRequest)
	f.Add("a b c d 1 1B NaNms e")
	f.Fuzz(func(t *testing.T, line string) {
		a, _ := ParseAccess(line)
		if _, err := json.Marshal(a); err != nil {
			t.Error(err)
		}
	})
}
