package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/textproto"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// scripted serves HTTP/1.1 without normalizing anything. Port 80 serves connections concurrently, and port 81 one at a
// time, with a listen backlog of 2. Request headers say what it does:
//
//	Script-Response  the response, in base64; by default an empty one with status 200
//	Script-Wait      the time before it reads the body
//	Script-Early     respond without reading the body
//	Script-Append    the number of zero bytes to send after the response
//	Script-Drip      the pause between the thirds of the response
//	Script-Then      close the connection, or echo until it is half-closed and then send "bye"
//
// It adds the headers Seen-Head, with the request's head in base64, and Seen-Body, with the length and digest of its body.
func scripted(ctx context.Context) error {
	context.AfterFunc(ctx, func() { os.Exit(0) })
	wide, err := new(net.ListenConfig).Listen(ctx, "tcp", ":80")
	if err != nil {
		return err
	}
	narrow, err := new(net.ListenConfig).Listen(ctx, "tcp", ":81")
	if err != nil {
		return err
	}
	raw, err := narrow.(*net.TCPListener).SyscallConn()
	if err != nil {
		return err
	}
	if failure := raw.Control(func(fd uintptr) { err = unix.Listen(int(fd), 2) }); cmp.Or(failure, err) != nil {
		return cmp.Or(failure, err)
	}
	go func() {
		for c, err := narrow.Accept(); err == nil; c, err = narrow.Accept() {
			followScripts(c)
		}
	}()
	for {
		c, err := wide.Accept()
		if err != nil {
			return err
		}
		go followScripts(c)
	}
}

func followScripts(c net.Conn) {
	defer c.Close()
	for in := bufio.NewReader(c); followScript(c, in); {
		continue
	}
}

// followScript serves one request, and reports whether another may follow.
func followScript(c net.Conn, in *bufio.Reader) bool {
	var head string
	for !strings.HasSuffix(head, "\r\n\r\n") {
		line, err := in.ReadString('\n')
		head += line
		if err != nil {
			return false
		}
	}
	_, fields, _ := strings.Cut(head, "\r\n")
	parsed, _ := textproto.NewReader(bufio.NewReader(strings.NewReader(fields))).ReadMIMEHeader()
	h := http.Header(parsed)
	wait, _ := time.ParseDuration(h.Get("Script-Wait"))
	time.Sleep(wait)
	digest, size := sha256.New(), int64(0)
	switch length, _ := strconv.ParseInt(h.Get("Content-Length"), 10, 64); {
	case h.Get("Script-Early") != "":
	case h.Get("Transfer-Encoding") != "":
		size, _ = io.Copy(digest, httputil.NewChunkedReader(in))
		_, _ = textproto.NewReader(in).ReadMIMEHeader() // the trailers
	default:
		size, _ = io.CopyN(digest, in, length)
	}
	response, _ := base64.StdEncoding.DecodeString(h.Get("Script-Response"))
	if len(response) == 0 {
		response = []byte("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
	}
	seen := fmt.Sprintf("\r\nSeen-Head: %s\r\nSeen-Body: %d %.4x\r\n", base64.StdEncoding.EncodeToString([]byte(head)), size, digest.Sum(nil))
	response = bytes.Replace(response, []byte("\r\n"), []byte(seen), 1)
	zeros, _ := strconv.Atoi(h.Get("Script-Append"))
	response = append(response, make([]byte, zeros)...)
	if drip, _ := time.ParseDuration(h.Get("Script-Drip")); drip > 0 {
		for third := len(response) / 3; len(response) >= 2*third; response = response[third:] {
			_, _ = c.Write(response[:third])
			time.Sleep(drip)
		}
	}
	_, err := c.Write(response)
	if h.Get("Script-Then") == "echo" {
		_, _ = io.Copy(c, in)
		_, _ = io.WriteString(c, "bye")
	}
	return err == nil && h.Get("Script-Then") == ""
}
