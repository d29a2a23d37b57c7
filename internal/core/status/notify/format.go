package notify

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/printable"
)

// message and item are the body of the format json.
type message struct {
	ID    string `json:"id"`
	Time  string `json:"time"`
	Swarm string `json:"swarm"`
	// Target distinguishes swarms that send to one URL.
	Target string `json:"target"`
	Text   string `json:"text"`
	Items  []item `json:"items"`
}

type item struct {
	Status   string   `json:"status"`
	Code     string   `json:"code"`
	Severity string   `json:"severity,omitempty"`
	Text     string   `json:"text"`
	Command  string   `json:"command,omitempty"`
	Keys     []string `json:"keys,omitempty"`
	URL      string   `json:"url,omitempty"`
}

// Limits returns the lengths, in bytes, to which the text of a message is cut in successive attempts. The first is the
// limit of the format. The others are for targets that reject it, as Discord does at its address for Slack's format.
func Limits(format string) []int {
	const discord, short = 2000, 400
	switch format {
	case Discord:
		return []int{discord, short}
	case Slack, Text: // Slack splits longer texts, and ntfy turns them into attachments
		return []int{4000, discord, short}
	default: // Teams accepts 28 KB
		return []int{12_000, discord, short}
	}
}

// Shorten returns a message whose text for a target has at most limit bytes. It cuts the longest texts first, and omits
// items only if too little would be left of each.
func Shorten(t *skepv1.NotifyTarget, n *skepv1.Notification, limit int) *skepv1.Notification {
	const least = 60
	short := n
	for most, items := maxText, len(n.GetItems()); len(escape(t, Summary(t, short))) > limit && items > 0; {
		if most > least {
			most -= least / 2
		} else {
			items--
		}
		short = &skepv1.Notification{Id: n.GetId(), Time: n.GetTime()}
		for _, i := range n.GetItems()[:items] {
			cut := proto.CloneOf(i)
			cut.Text = truncate(i.GetText(), most)
			short.Items = append(short.Items, cut)
		}
		if items < len(n.GetItems()) {
			short.Items = append(short.Items, &skepv1.NotificationItem{
				Status: Event, Code: "more", Text: "further changes are not listed", Command: "skep status",
			})
		}
	}
	return short
}

// truncate cuts a text after some bytes, and marks that.
func truncate(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}

// escape keeps a target from reading a text as markup.
func escape(t *skepv1.NotifyTarget, text string) string {
	switch t.GetFormat() {
	case Slack:
		return strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(text)
	case Discord:
		return strings.NewReplacer(`\`, `\\`, "*", `\*`, "~", `\~`, "|", `\|`, "<", `\<`, "](", `]\(`).Replace(text)
	default:
		return text
	}
}

type object = map[string]any

// card returns the body for a workflow of Microsoft Teams. Unlike a TextBlock, a TextRun is not read as Markdown.
func card(text string) object {
	var blocks []object
	for line := range strings.SplitSeq(text, "\n") {
		blocks = append(blocks, object{"type": "RichTextBlock", "inlines": []object{{"type": "TextRun", "text": line}}})
	}
	return object{"type": "message", "attachments": []object{{
		"contentType": "application/vnd.microsoft.card.adaptive", "content": object{"type": "AdaptiveCard", "version": "1.2", "body": blocks},
	}}}
}

// Render returns the headers and the body of the request that delivers a message of a swarm to a target.
func Render(t *skepv1.NotifyTarget, swarmID string, n *skepv1.Notification) (header map[string]string, body []byte) {
	header = map[string]string{"Content-Type": "application/json", "X-Skep-Id": n.GetId()}
	text := escape(t, Summary(t, n))
	switch t.GetFormat() { // strings can be encoded
	case Text:
		header["Content-Type"], body = "text/plain; charset=utf-8", []byte(text+"\n")
	case Slack:
		body, _ = json.Marshal(object{"text": text})
	case Discord:
		body, _ = json.Marshal(object{"content": text, "allowed_mentions": object{"parse": []string{}}})
	case Teams:
		body, _ = json.Marshal(card(text))
	case Gotify:
		body, _ = json.Marshal(object{"title": "Skep", "message": text})
	default:
		m := message{ID: n.GetId(), Time: n.GetTime().AsTime().Format(time.RFC3339), Swarm: swarmID, Target: t.GetName(), Text: text}
		for _, i := range n.GetItems() {
			m.Items = append(m.Items, item{i.GetStatus(), i.GetCode(), i.GetSeverity(), i.GetText(), i.GetCommand(), i.GetKeys(), i.GetUrl()})
		}
		body, _ = json.Marshal(m)
	}
	if t.GetKey() != "" {
		mac := hmac.New(sha256.New, []byte(t.GetKey()))
		mac.Write(body)
		header["X-Skep-Signature"] = "sha256=" + hex.EncodeToString(mac.Sum(nil))
	}
	return header, body
}

// Summary returns a message as text, with one line for each item.
func Summary(t *skepv1.NotifyTarget, n *skepv1.Notification) string {
	var lines []string
	for _, i := range n.GetItems() {
		word := cmp.Or(map[string]string{Problem: "Problem", Resolved: "Resolved"}[i.GetStatus()], "Event")
		line := "[" + t.GetName() + "] " + word + ": " + i.GetText()
		if i.GetUrl() != "" {
			line += ". " + i.GetUrl()
		} else if i.GetCommand() != "" && !strings.Contains(i.GetText(), i.GetCommand()) {
			line += ". Run `" + i.GetCommand() + "`"
		}
		lines = append(lines, printable.Text(line))
	}
	return strings.Join(lines, "\n")
}
