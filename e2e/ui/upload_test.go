package ui

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// drop drags local files and directories onto the page.
func (p *tab) drop(t *testing.T, paths ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	for _, step := range []input.DispatchDragEventType{
		input.DispatchDragEventTypeDragEnter, input.DispatchDragEventTypeDragOver, input.DispatchDragEventTypeDrop,
	} {
		const anyOperation = 1
		if _, err := chromedp.Call(ctx, input.DispatchDragEvent, input.DispatchDragEventParams{
			Type: step, X: 300, Y: 300, Data: &input.DragData{Items: []*input.DragDataItem{}, Files: paths, DragOperationsMask: anyOperation},
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// rejectWithFileNames rejects every stack with an error that lists the uploaded files.
func rejectWithFileNames(_ context.Context, file, name string, with compose.Attachments) (*compose.Stack, error) {
	first, _, _ := strings.Cut(file, "\n")
	return nil, model.Errorf(model.Invalid, "%s; name %q; with [%s]", first, name, strings.Join(slices.Sorted(maps.Keys(with.Files)), " "))
}

// noVariables responds as a swarm without stored variables does.
func noVariables(w http.ResponseWriter, _ *http.Request) error {
	return httpapi.WriteJSON(w, http.StatusOK, struct{}{})
}

// TestBrowserDrop drops a compose file, other files and a directory. Only what the compose file references is
// uploaded.
func TestBrowserDrop(t *testing.T) {
	p := shop(t)
	p.router.Add(httpapi.Route{Pattern: "GET /skep/v1/variables", Role: users.Viewer, Handler: noVariables})
	dir := filepath.Join(t.TempDir(), "My Shop")
	for name, content := range map[string]string{
		"compose.yaml": "services: # of a folder\n  web:\n    image: ${IMAGE}\n    env_file: ./conf/web.env\n    extends: {file: " +
			"more/base.yaml, service: base}\n    command: cat /run/key.txt\nsecrets: {key: {file: key.txt}}\n",
		".env":           "IMAGE=app:1\n",
		"conf/web.env":   "GREETING=hello\n",
		"more/base.yaml": "services:\n  base:\n    env_file: [base.env]\n",
		"more/base.env":  "A=b\n",
		"key.txt":        "secret",
		"diary.txt":      "private",
		"conf/other.env": "private",
		"alone.yaml":     "services: {} # alone\n",
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	in := func(names ...string) []string {
		for i, name := range names {
			names[i] = filepath.Join(dir, name)
		}
		return names
	}
	b := newTab(t, 1280, 900)
	for _, c := range []struct {
		what    string
		dropped []string
		want    string
	}{
		{"a folder", []string{dir}, `services: # of a folder; name "myshop"; with [.env conf/web.env key.txt more/base.env more/base.yaml]`},
		{
			"files without their folders", in("diary.txt", "conf/web.env", "compose.yaml", "key.txt"),
			`services: # of a folder; name ""; with [conf/web.env key.txt]`,
		},
		{"one file with another name", in("alone.yaml"), `services: {} # alone; name ""; with []`},
	} {
		b.do(t, chromedp.Navigate(p.url+"stacks"))
		b.shows(t, 30*time.Second, "Live")
		b.drop(t, c.dropped...)
		harness.Eventually(t, 30*time.Second, c.what+" is read", func() error {
			text := js[string](t, b, "document.getElementById('plan-error')?.textContent ?? 'no plan'")
			if strings.Contains(text, c.want) {
				return nil
			}
			return fmt.Errorf("want %s, have %s", c.want, text)
		})
	}
}
