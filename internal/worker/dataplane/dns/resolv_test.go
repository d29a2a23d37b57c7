package dns

import (
	"strings"
	"testing"
)

func FuzzParseResolvConf(f *testing.F) {
	f.Add("nameserver 127.0.0.53\nsearch a b\noptions ndots:2\n")
	f.Add("nameserver\n#x y\n;z w\ndomain d")
	f.Fuzz(func(t *testing.T, text string) {
		servers, search, options := parseResolvConf(text)
		for _, s := range append(append(servers, search...), options...) {
			if strings.ContainsAny(s, " \n") || s == "" {
				t.Errorf("%q is no word", s)
			}
		}
	})
}
