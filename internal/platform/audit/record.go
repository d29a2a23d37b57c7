package audit

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

// Values of Record.Outcome.
const (
	// Begun marks a long-running call in progress; a later record has its outcome.
	Begun = "begun"
	// Done is a call that was carried out.
	Done = "done"
	// Failed is a call that was not carried out.
	Failed = "failed"
	// Unknown is a call that may or may not have been carried out: its client or the leader went away, or it timed out.
	Unknown = "unknown"
	// Refused is a call that the caller was not authorized to make.
	Refused = "refused"
)

// Record describes one call. It never contains a secret or an environment value.
type Record struct {
	// Seq counts the records of a log from 1.
	Seq  uint64    `json:"seq"`
	Time time.Time `json:"time"`
	// Who identifies the caller: the names in its certificate, or the peer process of a local socket. From is the
	// caller's address.
	Who  string `json:"who"`
	Role string `json:"role,omitempty"`
	From string `json:"from,omitempty"`
	// What is the HTTP method and route, or the RPC name. Object is the target of the call.
	What   string `json:"what"`
	Object string `json:"object,omitempty"`
	// Service is the service of the container that the call is about.
	Service string `json:"service,omitempty"`
	// Change summarizes what the call changes, or the command of an exec. It has no secrets and no environment values.
	Change string `json:"change,omitempty"`
	// DryRun marks a call that only previewed its change.
	DryRun  bool   `json:"dry_run,omitempty"`
	Outcome string `json:"outcome"`
	// Status is the HTTP status of the response, if any.
	Status int `json:"status,omitempty"`
	// Reason is why a call was refused.
	Reason string `json:"reason,omitempty"`
	// Skipped counts calls before this one that are not in the log: refused ones beyond the
	// rate that is recorded, and those that could not be written.
	Skipped uint64 `json:"skipped,omitempty"`
	// Prev is the hash of the record before, in hex; zeros for the first.
	Prev string `json:"prev"`
}

// The bounds of a record's strings, in bytes. maxEncodedChange keeps a line below maxLine even if JSON escapes every byte.
const (
	maxText          = 256
	maxChange        = 4 << 10
	maxEncodedChange = 5 << 10
)

func cut(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "…"
}

// bounded returns the record with its strings truncated.
func (r Record) bounded() Record {
	for _, text := range []*string{&r.Who, &r.Role, &r.From, &r.What, &r.Object, &r.Service, &r.Reason} {
		*text = cut(*text, maxText)
	}
	for limit := maxChange; ; limit /= 2 {
		r.Change = cut(r.Change, limit)
		if encoded, err := json.Marshal(r.Change); err != nil || len(encoded) <= maxEncodedChange {
			return r
		}
	}
}

// Head is the position of a record in the hash chain.
type Head struct {
	Seq  uint64
	Hash [sha256.Size]byte
}

// maxLine bounds one line of a log, in bytes.
const maxLine = 16 << 10

// line encodes the record as "HASH JSON" and returns its position. The hash covers the JSON, which includes the
// previous record's hash.
func line(r Record) ([]byte, Head, error) {
	data, err := json.Marshal(r)
	if err != nil {
		return nil, Head{}, err
	}
	head := Head{Seq: r.Seq, Hash: sha256.Sum256(data)}
	return append(append(append(hex.AppendEncode(nil, head.Hash[:]), ' '), data...), '\n'), head, nil
}

// parse reads a line without its newline, and checks its hash.
func parse(text []byte) (Record, Head, error) {
	given, data, ok := bytes.Cut(text, []byte(" "))
	if !ok || len(text) > maxLine {
		return Record{}, Head{}, model.Errorf(model.Invalid, "it is not a record")
	}
	var r Record
	if err := json.Unmarshal(data, &r); err != nil {
		return Record{}, Head{}, model.Errorf(model.Invalid, "it is not a record")
	}
	head := Head{Seq: r.Seq, Hash: sha256.Sum256(data)}
	if string(given) != hex.EncodeToString(head.Hash[:]) {
		return Record{}, Head{}, model.Errorf(model.Invalid, "its hash does not match its content: it was changed")
	}
	return r, head, nil
}
