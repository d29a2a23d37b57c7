package storage

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestPointInTime follows the README of examples/postgres-pitr: it undoes a DELETE, and then loses the database's node.
func TestPointInTime(t *testing.T) {
	harness.SkipUnlessFull(t)
	const page = "examples/postgres-pitr/README.md"
	s := harness.NewSwarm(t, 1, 3)
	s.NewWebApp(t).AddPostgres17(t)
	e := s.NewExample(t, "postgres-pitr")
	sql := func(statement string) string {
		return strings.TrimSpace(e.Sh(t, fmt.Sprintf("skep exec pitr_db psql -U postgres app -Atqc %q", statement)))
	}
	wantRows := func(want string) {
		t.Helper()
		if got := sql("SELECT count(*), max(n) FROM orders"); got != want {
			t.Fatalf("the count and the last of the rows are %s, want %s", got, want)
		}
	}
	e.Sh(t, "skep drain m1")
	e.Follow(t, "Deploying")
	sql("CREATE TABLE orders AS SELECT generate_series(1, 1000) AS n")
	sql("SELECT pg_switch_wal()")
	sql("INSERT INTO orders VALUES (1001)")
	time.Sleep(2 * time.Second) // the recipe's times are whole seconds
	before := time.Now().UTC().Format(time.DateTime)
	sql("DELETE FROM orders")

	e.Sh(t, fmt.Sprintf("TIME=%q\n%s", before, e.Commands(t, page, "Undoing a mistake")))
	wantRows("0|")
	e.Follow(t, "Restoring the dump")
	wantRows("1001|1001")
	for moment, want := range map[string]string{
		"2020-01-01 00:00:00": "no base backup", "2099-01-01 00:00:00": "recovery ended before", "": "neither a time",
	} {
		out, err := e.Try(t, fmt.Sprintf("skep exec pitr_archive sh /scripts/recover.sh %q", moment))
		if err == nil || !strings.Contains(out, want) {
			t.Errorf("the recovery to %s must fail with %q: %v", moment, want, err)
		}
	}

	e.Sh(t, "skep restart pitr_db")
	harness.Eventually(t, 2*time.Minute, "the archive has a second base backup", func() error {
		_, err := e.Try(t, `[ "$(skep exec pitr_archive sh -c 'ls -d $PGDATA/*/base-*' | wc -l)" = 2 ]`)
		return err
	})
	sql("INSERT INTO orders VALUES (1002)")
	last := harness.LastLine(e.Sh(t, "skep exec pitr_archive ls /var/lib/postgresql/data"))
	s.Dev(t, "kill", s.WantRunning(t, "m1", "pitr_db", 1, time.Minute)[0].Node)
	s.WantProblem(t, "m1", time.Minute, "pitr_db")
	e.Follow(t, "Saving the data of a lost disk")
	e.Follow(t, "Starting on another server")
	wantRows("1002|1002")

	sql("DELETE FROM orders")
	e.Sh(t, "skep exec -i pitr_archive sh /scripts/recover.sh "+last+" </dev/null >app.dump")
	e.Follow(t, "Restoring the dump")
	wantRows("1002|1002")
}

// addBoto3 adds Debian's client of S3 to the image python:3.11-slim.
const addBoto3 = `context=$(mktemp -d); trap 'rm -r "$context"' EXIT; mkdir "$context/packages"
cd /usr/lib/python3/dist-packages
cp -rL {boto3,botocore,s3transfer,jmespath,dateutil,python_dateutil,six,urllib3,requests,idna,certifi,char}* "$context/packages"
printf '%s\n' 'FROM python:3.11-slim' 'COPY packages /usr/lib/python3/dist-packages' >"$context/Dockerfile"
DOCKER_BUILDKIT=0 docker build --quiet --tag python:3.11-slim "$context"`

// TestUploads follows the README of examples/uploads, and then loses each node that has run the application.
func TestUploads(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "weed")
	if _, err := os.Stat("/usr/lib/python3/dist-packages/boto3"); err != nil {
		t.Skip("needs python3-boto3")
	}
	s := harness.NewSwarm(t, 1, 2)
	w := s.NewWebApp(t)
	w.Sh(t, addBoto3)
	e := s.NewExample(t, "uploads")
	endpoint := harness.ServeS3(t, w.Visitor.NetNS, w.Visitor.Addr.String())
	follow := func(heading, secret string) (string, error) {
		return e.Try(t, fmt.Sprintf(`S3_ENDPOINT=%s S3_BUCKET=files KEY_ID=%s KEY_SECRET=%s SERVER=%s
curl() { nsenter --net=%s curl --noproxy '*' "$@"; }
%s`, endpoint, harness.S3KeyID, secret, s.Node(t, "m1").Addr, w.Visitor.NetNS, e.Commands(t, "examples/uploads/README.md", heading)))
	}
	harness.Run(t, "nsenter", "--net="+w.Visitor.NetNS, "env", "-i", "AWS_ACCESS_KEY_ID="+harness.S3KeyID,
		"AWS_SECRET_ACCESS_KEY="+harness.S3SecretKey, "/usr/bin/python3", "-c",
		fmt.Sprintf("import boto3; boto3.client('s3', endpoint_url=%q).create_bucket(Bucket='files')", endpoint))

	e.Sh(t, "skep drain m1")
	if out, err := follow("Deploying", "wrong"); err == nil || !strings.Contains(out, "PutObject") {
		t.Errorf("a wrong key must fail the deployment, and show the cause: %v", err)
	}
	if _, err := follow("Deploying", harness.S3SecretKey); err != nil {
		t.Fatal(err)
	}
	out, err := follow("Uploading a file", "")
	_, path, isStored := strings.Cut(strings.TrimSpace(out), "stored as ")
	if err != nil || !isStored {
		t.Fatalf("the upload has failed: %v", err)
	}

	e.Sh(t, "skep drain m1 --undo")
	s.Dev(t, "kill", "w1")
	s.Dev(t, "kill", "w2")
	w.WantPage(t, "https://uploads.localhost"+path, "# Uploads on several servers")
}
