# Turns compose.yaml into a staging copy: another host name, and no wp-cron, which would send the site's mail again.
name: staging

services:
  wordpress:
    ports: !reset []
    environment:
      WORDPRESS_CONFIG_EXTRA: |
        define('WP_HOME', 'https://staging.${SITE_HOST:-blog.localhost}');
        define('WP_SITEURL', WP_HOME);
        define('DISABLE_WP_CRON', true);
    deploy:
      labels:
        skep.https: staging.${SITE_HOST:-blog.localhost}
        skep.ready: http://:80/wp-login.php
