package dockerapi

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestEachLineHasItsOwnDetails(t *testing.T) {
	var got, want strings.Builder
	w := &lineWriter{stdout: &got, details: true}
	for _, l := range []*skepv1.LogLine{
		{TaskId: "a"}, {TaskId: "a"}, {TaskId: "b"}, {TaskId: "b", Attributes: map[string]string{"k": "v"}}, {TaskId: "a"},
	} {
		l.Data = []byte("text\n")
		if err := w.write(l); err != nil {
			t.Fatal(err)
		}
		want.WriteString(details(l) + " text\n")
	}
	if got.String() != want.String() {
		t.Errorf("got\n%swant\n%s", &got, &want)
	}
}
