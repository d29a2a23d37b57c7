package detached

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// MaxMessage is the maximum size of a message. It exceeds the DNS records of a large swarm.
const MaxMessage = 1 << 30

// Send writes a message as JSON with a four-byte length prefix, which carries up to two file descriptors. Calls for one
// connection must not overlap.
func Send(c *net.UnixConn, message any, files ...int) error {
	body, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	var rights []byte
	if len(files) > 0 {
		rights = unix.UnixRights(files...)
	}
	if _, _, err := c.WriteMsgUnix(binary.BigEndian.AppendUint32(nil, uint32(len(body))), rights, nil); err != nil {
		return err
	}
	_, err = c.Write(body)
	return err
}

// Receive reads a message and its file descriptors, which the caller must close.
func Receive(c *net.UnixConn, message any) (files []int, err error) {
	header, rights := make([]byte, 4), make([]byte, unix.CmsgSpace(2*4))
	n, rn, _, _, err := c.ReadMsgUnix(header, rights)
	if err != nil {
		return nil, err
	}
	files, err = parseRights(rights[:rn])
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, CloseAll(files))
			files = nil
		}
	}()
	if n == 0 {
		return files, io.EOF
	}
	if _, err := io.ReadFull(c, header[n:]); err != nil {
		return files, err
	}
	size := binary.BigEndian.Uint32(header)
	if size > MaxMessage {
		return files, fmt.Errorf("message of %d bytes", size)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c, body); err != nil {
		return files, err
	}
	if err := json.Unmarshal(body, message); err != nil {
		return files, fmt.Errorf("decode message: %w", err)
	}
	return files, nil
}

func parseRights(data []byte) (files []int, err error) {
	messages, err := unix.ParseSocketControlMessage(data)
	if err != nil {
		return nil, fmt.Errorf("read sockets: %w", err)
	}
	for i := range messages {
		if some, err := unix.ParseUnixRights(&messages[i]); err == nil {
			files = append(files, some...)
		}
	}
	return files, nil
}

// CloseAll closes file descriptors.
func CloseAll(files []int) error {
	var errs []error
	for _, fd := range files {
		errs = append(errs, unix.Close(fd))
	}
	return errors.Join(errs...)
}
