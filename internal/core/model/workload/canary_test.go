package workload

import (
	"strings"
	"testing"
	"time"
)

func TestParseCanary(t *testing.T) {
	for value, want := range map[string]Canary{
		"1": {Tasks: 1}, "25%": {Percent: 25}, " All , promote = 1m ": {All: true, Promote: time.Minute},
		"2, share=5%, promote=10m": {Tasks: 2, Share: 5, Promote: 10 * time.Minute},
	} {
		if got, err := ParseCanary(value); err != nil || got != want {
			t.Errorf("%q: %+v, %v; want %+v", value, got, err, want)
		}
	}
	for value, want := range map[string]string{
		"": `"" is not a number`, "0": `"0" is not a number`, "101%": `"101%" is not`, "promote=1m": "begin with a number",
		"1, promote=10": "promote=10 needs a time", "1, promote=-1m": "needs a time", "1, share=5": "share=5 needs a whole percentage",
		"1, share=100%": "1% to 99%", "all, share=5%": "contradicts all", "1, promot=1m": `"promot=1m" is unknown`,
		"1, promote=1m, promote=2m": "promote is set twice",
	} {
		if _, err := ParseCanary(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want an error with %q", value, err, want)
		}
	}
}

func FuzzParseCanary(f *testing.F) {
	f.Add("25%, promote=10m, share=5%")
	f.Fuzz(func(t *testing.T, value string) {
		if c, err := ParseCanary(value); err == nil && (c.Of(10) < 1 || c.Of(10) > 10 || c.Promote < 0 || c.Share < 0 || c.Share > 99) {
			t.Errorf("%q: %+v", value, c)
		}
	})
}

func FuzzParseMinReady(f *testing.F) {
	f.Add("2")
	f.Fuzz(func(t *testing.T, value string) {
		if n, _ := ParseMinReady(value); n < 0 {
			t.Errorf("%q: %d", value, n)
		}
	})
}
