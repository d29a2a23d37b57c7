package probe

import (
	"bytes"
	"encoding/binary"
)

// magic starts every probe; its last byte is the version of the format.
const magic = "skepprb1"

// headerSize is the length of a packet up to the sender's id.
const headerSize = len(magic) + 1 + 8 + 2 + 2 + 1

// packet is a request or a reply. Requests are padded with zeros to their size.
type packet struct {
	reply bool
	// nonce is chosen by the requester, and size is that of the request. A reply repeats both.
	nonce uint64
	size  uint16
	// mtu is the largest MTU of the networks that the sender shares with the receiver.
	mtu    uint16
	sender string // node id
}

func (p packet) marshal() []byte {
	b := append([]byte(magic), 0)
	if p.reply {
		b[len(magic)] = 1
	}
	b = binary.BigEndian.AppendUint64(b, p.nonce)
	b = binary.BigEndian.AppendUint16(b, p.size)
	b = binary.BigEndian.AppendUint16(b, p.mtu)
	return append(append(b, byte(len(p.sender))), p.sender...)
}

func parse(b []byte) (p packet, ok bool) {
	if len(b) < headerSize || !bytes.HasPrefix(b, []byte(magic)) || len(b) < headerSize+int(b[headerSize-1]) {
		return p, false
	}
	h := b[len(magic):]
	return packet{
		reply: h[0] == 1, nonce: binary.BigEndian.Uint64(h[1:]), size: binary.BigEndian.Uint16(h[9:]), mtu: binary.BigEndian.Uint16(h[11:]),
		sender: string(b[headerSize:][:b[headerSize-1]]),
	}, true
}
