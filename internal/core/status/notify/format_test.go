package notify

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skep-dev/skep/api/skepv1"
)

// TestFormatLimits renders the largest message, and applies the documented rules of each format's receivers.
func TestFormatLimits(t *testing.T) {
	n := new(skepv1.Notification)
	for range maxItems + 1 {
		n.Items = append(n.Items, &skepv1.NotificationItem{
			Status: Problem, Text: truncate("@everyone "+strings.Repeat("<é*", maxText), maxText), Command: "skep explain " + strings.Repeat("s", 63),
		})
	}
	for _, format := range []string{JSON, Slack, Discord, Teams, Gotify, Text} {
		target := &skepv1.NotifyTarget{Name: strings.Repeat("t", 63), Format: format}
		for _, limit := range Limits(format) {
			short := Shorten(target, n, limit)
			if text := escape(target, Summary(target, short)); len(text) > limit || !utf8.ValidString(text) || !strings.Contains(text, "@everyone") {
				t.Errorf("%s, cut to %d bytes, has %d: %s", format, limit, len(text), text)
			}
		}
		_, body := Render(target, "swarm", Shorten(target, n, Limits(format)[0]))
		var got struct {
			Text, Content, Message string
			Mentions               *struct{ Parse []string } `json:"allowed_mentions"`
			Attachments            []struct{ Content struct{ Body []any } }
		}
		_ = json.Unmarshal(body, &got)
		if !map[string]bool{
			JSON: strings.Count(got.Text, "\n") == maxItems, Slack: got.Text != "" && len(got.Text) <= 4000 && !strings.Contains(got.Text, "<"),
			Discord: got.Content != "" && len(got.Content) <= 2000 && got.Mentions != nil && len(got.Mentions.Parse) == 0,
			Teams:   len(body) <= 28_000 && len(got.Attachments) == 1 && len(got.Attachments[0].Content.Body) == maxItems+1,
			Gotify:  got.Message != "", Text: len(body) <= 4096,
		}[format] {
			t.Errorf("%s: %d bytes: %.300s", format, len(body), body)
		}
	}
}
