package server_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

func TestDeployFileNeedsConsent(t *testing.T) {
	b, _, _ := withPages(t)
	b.role = "admin" // who may mount directories
	file := func(mount string) string {
		return "name: shop\nservices: {db: {image: app:1, volumes: ['" + mount + "'], deploy: {labels: {skep.stay: 'true'}}}}\n"
	}
	form, _ := b.plan(url.Values{"action": {"deploy"}, "file": {file("/srv/old:/data")}})
	b.apply(form, "stack?name=shop")

	// refused returns the value of the checkbox of a plan that cannot be applied.
	refused := func(mount string) string {
		t.Helper()
		form.Set("file", file(mount))
		checkbox := form.Get("accept")
		form, _ = b.plan(form)
		form.Set("accept", checkbox)
		status, page, text := b.do("POST", "apply", form)
		b.wants(text, "needs your consent", "/srv/old", "Accept these changes", "--accept")
		box := regexp.MustCompile(`name="accept" type="checkbox" value="(\w+)">`).FindStringSubmatch(page)
		if status != http.StatusConflict || box == nil || strings.Contains(page, "plan-apply") {
			t.Fatalf("without consent: %d %s", status, text)
		}
		return box[1]
	}
	form.Set("accept", refused("/srv/new:/data"))
	form.Set("accept", refused("/srv/old:/other")) // the consent was to another change
	b.apply(form, "stack?name=shop")
}

func TestDeployFileWithoutName(t *testing.T) {
	b, _, _ := withPages(t)
	_, text := b.plan(url.Values{"action": {"deploy"}, "file": {"services: {web: {image: app:1}}\n"}})
	b.wants(text, "The file does not name its stack")
}
