package lifecycle

import (
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
)

// TestTemplatesCannotGrow: a template that would make far more text than it may write is refused
// before the text is made. What is refused is tried with a hundredth of the memory that it asks for.
func TestTemplatesCannotGrow(t *testing.T) {
	long := `{{$x := printf "%1000000d" 1}}`
	for name, text := range map[string]string{
		"many wide verbs":           `{{printf "` + strings.Repeat("%1000000d", 10000) + `" 1}}`,
		"many precise verbs":        `{{printf "` + strings.Repeat("%.1000000f", 10000) + `" 1.5}}`,
		"widths as arguments":       `{{printf "` + strings.Repeat("%[1]*[2]d", 10000) + `" 1000000 1}}`,
		"one long argument, reused": long + `{{printf "` + strings.Repeat("%[1]s", 10000) + `" $x}}`,
		"doubled again and again":   long + strings.Repeat("{{$x = print $x $x}}", 14),
		"doubled by println":        long + strings.Repeat("{{$x = println $x $x}}", 14),
		"doubled by printf":         long + strings.Repeat(`{{$x = printf "%s%s" $x $x}}`, 14),
		"doubled by join":           long + strings.Repeat(`{{$x = join "" $x $x}}`, 14),
		"escaped again and again": `{{$x := printf "%100000s" "\\"}}{{$x = ` + strings.Repeat("js (", 30) + `join "\\" "" "" "" ""` +
			strings.Repeat(")", 30) + "}}",
		"held in many variables":      strings.Repeat(`{{$x := printf "%1000000d" 1}}`, 10000),
		"long results, nothing shown": `{{if print ` + strings.Repeat(`(printf "%1000000d" 1) `, 10000) + `}}{{end}}`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := CheckTemplates(&api.ContainerSpec{Env: []string{"A=" + text}})
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), "expands to more than 1048576 bytes") {
			t.Errorf("%s: %.200v", name, err)
		}
		if made := (after.TotalAlloc - before.TotalAlloc) >> 20; made > 100 {
			t.Errorf("%s: %d MB were allocated", name, made)
		}
	}
	spec := &api.ContainerSpec{
		Env: []string{
			`A={{range .Service.Labels}}{{with $}}{{range .Service.Labels}}{{with $}}{{range .Service.Labels}}{{end}}{{end}}{{end}}{{end}}{{end}}`,
		},
	}
	if err := CheckTemplates(spec); err == nil || !strings.Contains(err.Error(), "at most two ranges can be nested") {
		t.Errorf("three ranges within each other: %v", err)
	}
}

// TestTemplateFunctions: the functions that are bounded make the texts that text/template's do.
func TestTemplateFunctions(t *testing.T) {
	for text, want := range map[string]string{
		`{{printf "%05d %-4s|%q %v%%" 42 "ab" "c" true}}`:     `00042 ab  |"c" true%`,
		`{{printf "%*d" 5 3}}`:                                `    3`,
		`{{printf "no verbs"}}`:                               `no verbs`,
		`{{printf "%1000s" "x" | len}}`:                       `1000`,
		`{{print 1 2 "a" "b" 3}}`:                             `1 2ab3`,
		`{{println "a" 1}}`:                                   "a 1\n",
		`{{html "<a & b>"}} {{js "it's"}} {{urlquery "a b"}}`: `&lt;a &amp; b&gt; it\'s a+b`,
		`{{join ", " "a" "b"}}`:                               `a, b`,
		`{{"x" | printf "%s-%s" "y"}}`:                        `y-x`,
	} {
		if got, err := expandWith(text, templateData{}, nil); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", text, got, err, want)
		}
	}
}
