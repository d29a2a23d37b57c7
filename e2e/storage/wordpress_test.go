package storage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	firstPost = "The first post"
	priceList = "/wp-content/uploads/price-list.txt"
)

// TestWordPress follows the README of examples/wordpress on three managers, with faults between its sections. It checks
// what a visitor gets, and that `skep status` agrees. Each step builds on the ones before it.
func TestWordPress(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic")
	s := newBlogSwarm(t)
	for i, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"UsualFile", s.install},
		{"Outage", s.outage},
		{"Drain", s.drainWithoutMoves},
		{"Production", s.addLabels},
		{"BrokenReleaseAndRollback", s.brokenRelease},
		{"LeaderChange", s.changeLeader},
		{"DrainWithMoves", s.drainWithMoves},
		{"Cron", s.cron},
		{"Backup", s.backUp},
		{"Staging", s.stage},
		{"OneFile", s.restoreFile},
		{"OneTable", s.restoreTable},
		{"Everything", s.restoreEverything},
		{"RemoveStaging", func(t *testing.T) { s.Follow(t, "Removing the staging copy") }},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			step.run(t)
			s.wantPage(t, s.url()+"/", firstPost)
			s.wantPage(t, s.url()+priceList, "apples")
			s.WantProblem(t, blogHome, blogTimeout)
			s.Sh(t, "skep status; skep volume ls")
		}) {
			out, _ := s.Try(t, "skep status; skep volume ls; skep ps -a; skep logs blog_db blog_wordpress | tail -n 60")
			t.Fatal(out)
		}
		if i == 0 {
			s.watchForInstaller(t)
		}
	}
}

// install deploys the file without labels, away from the manager that the test uses, and installs the site.
func (s *blogSwarm) install(t *testing.T) {
	s.Sh(t, "docker node update --availability pause "+blogHome)
	s.Follow(t, "Deploying")
	s.Sh(t, "docker node update --availability active "+blogHome)
	s.keepOffline(t)
	s.wantPage(t, s.url()+"/wp-admin/install.php", "Install WordPress")
	const form = "weblog_title=Blog&user_name=admin&admin_password=pw&admin_password2=pw&admin_email=admin@blog.test"
	if page, err := s.request(t, s.url()+"/wp-admin/install.php?step=2", form); err != nil || !strings.Contains(page, "Success!") {
		t.Fatalf("install the site: %v", harness.Unexpected(page, err))
	}
	s.publish(t, firstPost)
	s.php(t, `wp_mkdir_p("wp-content/uploads"); file_put_contents(".`+priceList+`", "apples");`)
}

// outage switches the database's node off for two minutes, which is longer than an unprotected task waits.
func (s *blogSwarm) outage(t *testing.T) {
	node := s.nodeOf(t, "blog_db")
	s.Dev(t, "kill", node, "--containers")
	end := time.Now().Add(2 * time.Minute)
	s.WantProblem(t, blogHome, blogTimeout, "blog_db", node)
	s.wantDatabaseWaiting(t, node, time.Until(end))
	s.Dev(t, "start", node)
}

func (s *blogSwarm) drainWithoutMoves(t *testing.T) {
	node := s.nodeOf(t, "blog_db")
	if out, err := s.Try(t, "skep drain "+node); err == nil || !strings.Contains(out, "blog_db") {
		t.Fatalf("skep drain must refuse, and name the database: %v", harness.Unexpected(out, err))
	}
	s.wantPage(t, s.url()+"/", firstPost)
	s.Sh(t, "docker node update --availability drain "+node)
	s.WantRunning(t, blogHome, "blog_db", 0, blogTimeout)
	s.WantProblem(t, blogHome, blogTimeout, "blog_db", node)
	s.wantDatabaseWaiting(t, node, 10*time.Second)
	s.Sh(t, "docker node update --availability active "+node)
}

// wantDatabaseWaiting checks for some time that visitors get an error, and then that only one node has the volume.
func (s *blogSwarm) wantDatabaseWaiting(t *testing.T, node string, period time.Duration) {
	t.Helper()
	s.wantNoPage(t, s.url()+"/")
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(2 * time.Second) {
		if page, err := s.request(t, s.url()+"/", ""); err == nil {
			t.Fatalf("the site is served without its database:\n%s", page)
		}
	}
	s.WantProblem(t, blogHome, 0, "blog_db", node)
	s.Sh(t, "skep status; skep volume ls")
	for _, n := range s.Nodes {
		if n.Name != node && s.Docker(t, n.Name, "volume", "ls", "-q", "--filter", "name=blog_db") != "" {
			t.Errorf("%s has a second volume blog_db", n.Name)
		}
	}
}

func (s *blogSwarm) addLabels(t *testing.T) {
	s.Follow(t, "Adding HTTPS, wp-cron and backups")
	s.useHTTPS(t)
	s.wantPage(t, s.url()+"/", `href="`+s.url())
	s.Sh(t, "skep pause blog_cron") // a run that starts during a backup would fail it
}

// brokenRelease deploys a wrong password.
func (s *blogSwarm) brokenRelease(t *testing.T) {
	out, err := s.Try(t, `echo 'services: {wordpress: {environment: {WORDPRESS_DB_PASSWORD: wrong}}}' >broken.yaml
		skep deploy --wait --timeout 20s compose.yaml production.yaml broken.yaml`)
	if err == nil {
		t.Fatalf("the deployment succeeded:\n%s", out)
	}
	s.wantNoPage(t, s.url()+"/")
	s.WantProblem(t, blogHome, blogTimeout, "blog_wordpress")
	s.Sh(t, "skep status; skep rollback blog")
}

func (s *blogSwarm) changeLeader(t *testing.T) {
	leader, err := s.Leader(t, blogHome)
	if err != nil {
		t.Fatal(err)
	}
	other := "m2"
	if leader == other {
		other = "m3"
	}
	s.Dev(t, "kill", leader)
	harness.Eventually(t, blogTimeout, "another manager leads", func() error {
		now, err := s.Leader(t, other)
		if now == leader {
			return fmt.Errorf("%s still leads", leader)
		}
		return err
	})
	s.Dev(t, "start", leader)
	s.WantManagers(t, len(s.Nodes), []string{blogHome})
}

// drainWithMoves drains the node of each service in turn. The job has run on the site's volume before it moves.
func (s *blogSwarm) drainWithMoves(t *testing.T) {
	s.Follow(t, "Running wp-cron now")
	for _, service := range []string{"blog_wordpress", "blog_db"} {
		node := s.nodeOf(t, service)
		s.Sh(t, "skep drain "+node)
		if s.nodeOf(t, service) == node {
			t.Fatalf("%s still runs on %s", service, node)
		}
		s.wantPage(t, s.url()+"/", firstPost)
		s.Sh(t, "docker node update --availability active "+node)
	}
}

// cron checks that the job publishes a post that is due. On an empty volume, it would not find wp-cron.php.
func (s *blogSwarm) cron(t *testing.T) {
	const title = "A scheduled post"
	s.php(t, `$id = wp_insert_post(["post_title" => "`+title+`", "post_date" => gmdate("Y-m-d H:i:s", time() - 5)]);
		$wpdb->update($wpdb->posts, ["post_status" => "future"], ["ID" => $id]);
		wp_schedule_single_event(time() - 5, "publish_future_post", [$id]);
		delete_transient("doing_cron");`)
	s.wantPageWithout(t, s.url()+"/", title)
	s.Follow(t, "Running wp-cron now")
	s.wantPage(t, s.url()+"/", title)
}

const laterPost = "A post after the backup"

func (s *blogSwarm) backUp(t *testing.T) {
	s.Follow(t, "Backing up now")
	s.publish(t, laterPost)
}

func (s *blogSwarm) stage(t *testing.T) {
	const staging = "https://staging." + blogHost
	s.Follow(t, "Making a staging copy")
	s.wantPage(t, staging+"/", firstPost)
	s.wantPage(t, staging+priceList, "apples")
	s.wantPageWithout(t, staging+"/", laterPost)
	s.wantPage(t, s.url()+"/", laterPost)
}

func (s *blogSwarm) restoreFile(t *testing.T) {
	s.php(t, `unlink(".`+priceList+`");`)
	s.wantNoPage(t, s.url()+priceList)
	s.Follow(t, "Restoring one file")
	s.php(t, `exit(is_writable(".`+priceList+`") ? 0 : 1);`)
	s.wantPage(t, s.url()+"/", laterPost)
}

// restoreTable checks that a change of another table stays.
func (s *blogSwarm) restoreTable(t *testing.T) {
	s.php(t, `update_option("blogname", "A new name"); $wpdb->query("DROP TABLE wp_posts");`)
	s.wantPageWithout(t, s.url()+"/", firstPost)
	s.Follow(t, "Restoring one table")
	s.wantPage(t, s.url()+"/", "A new name")
}

func (s *blogSwarm) restoreEverything(t *testing.T) {
	s.php(t, `$wpdb->query("DROP TABLE wp_posts"); unlink(".`+priceList+`"); file_put_contents("index.php", "defaced");`)
	s.wantPage(t, s.url()+"/", "defaced")
	s.Follow(t, "Restoring everything")
	s.wantPageWithout(t, s.url()+"/", "A new name")
	s.Sh(t, "skep resume blog_cron")
	s.Follow(t, "Running wp-cron now")
}
