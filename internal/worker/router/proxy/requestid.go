package proxy

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"strings"
)

// This file gives each request the ID that its task, its client and the access log get.

const (
	requestIDHeader = "X-Request-Id"
	// maxRequestIDBytes is the length of the longest ID that a trusted proxy can set.
	maxRequestIDBytes = 128
)

// requestID returns the ID that a trusted proxy has sent, if it is valid, or else a new one.
func (x *exchange) requestID() string {
	if x.trusted {
		if sent := x.r.Header[requestIDHeader]; len(sent) == 1 && validRequestID(sent[0]) {
			return sent[0]
		}
	}
	return newRequestID()
}

// newRequestID returns 16 random hexadecimal digits. An ID is no secret.
func newRequestID() string {
	var random [8]byte
	binary.LittleEndian.PutUint64(random[:], rand.Uint64())
	var digits [16]byte
	hex.Encode(digits[:], random[:])
	return string(digits[:])
}

// validRequestID reports whether an ID is one word that a log can hold without quotes or escapes, so that a search
// finds it.
func validRequestID(id string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.:=+/@"
	return id != "" && len(id) <= maxRequestIDBytes && strings.Trim(id, allowed) == ""
}
