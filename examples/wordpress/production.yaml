# Adds HTTPS, wp-cron, backups and moves on a drain to compose.yaml.
services:
  wordpress:
    ports: !reset []
    environment:
      WORDPRESS_CONFIG_EXTRA: &config |
        define('WP_HOME', 'https://${SITE_HOST:-blog.localhost}');
        define('WP_SITEURL', WP_HOME);
        define('DISABLE_WP_CRON', true);
    deploy:
      labels:
        skep.https: ${SITE_HOST:-blog.localhost}
        skep.ready: http://:80/wp-login.php # fails without the database
        skep.move: "true"
        skep.backup: "2 3 * * *" # between two runs of cron
        skep.backup.test: test -s /var/www/html/wp-config.php

  # Runs on the node that has the site's volume.
  cron:
    image: ${WORDPRESS_IMAGE:-wordpress}
    command: [php, wp-cron.php]
    user: www-data
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD:-examplepass}
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_CONFIG_EXTRA: *config
    volumes:
      - wordpress:/var/www/html
    deploy:
      mode: replicated-job
      replicas: 0
      labels:
        skep.schedule: "*/5 * * * *"

  db:
    stop_grace_period: 2m
    deploy:
      labels:
        skep.ready: tcp://:3306
        skep.move: "true"
        skep.backup: "2 3 * * *"
        # Recovers the restored files, and reads a table.
        skep.backup.test: echo 'SELECT COUNT(*) FROM wordpress.wp_posts;' | mariadbd --user=mysql --bootstrap
