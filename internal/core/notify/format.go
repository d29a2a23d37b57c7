package notify

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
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
}

// Render returns the headers and the body of the request that delivers a message of a swarm to a target.
func Render(t *skepv1.NotifyTarget, swarmID string, n *skepv1.Notification) (header map[string]string, body []byte) {
	header = map[string]string{"Content-Type": "application/json", "X-Skep-Id": n.GetId()}
	text := Summary(t, n)
	switch t.GetFormat() {
	case Text:
		header["Content-Type"], body = "text/plain; charset=utf-8", []byte(text+"\n")
	case Slack:
		escaped := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;").Replace(text)
		body, _ = json.Marshal(map[string]string{"text": escaped}) // strings can be encoded
	default:
		m := message{ID: n.GetId(), Time: n.GetTime().AsTime().Format(time.RFC3339), Swarm: swarmID, Target: t.GetName(), Text: text}
		for _, i := range n.GetItems() {
			m.Items = append(m.Items, item{i.GetStatus(), i.GetCode(), i.GetSeverity(), i.GetText(), i.GetCommand(), i.GetKeys()})
		}
		body, _ = json.Marshal(m) // strings can be encoded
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
		if i.GetCommand() != "" && !strings.Contains(i.GetText(), i.GetCommand()) {
			line += ". Run `" + i.GetCommand() + "`"
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
