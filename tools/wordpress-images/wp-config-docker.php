<?php
// Takes the settings from the same variables as the official image. The entry point copies this file to wp-config.php.
foreach (['NAME' => 'wordpress', 'USER' => '', 'PASSWORD' => '', 'HOST' => 'mysql', 'CHARSET' => 'utf8mb4', 'COLLATE' => ''] as $key => $default) {
	define("DB_$key", getenv("WORDPRESS_DB_$key") ?: $default);
}
$table_prefix = getenv('WORDPRESS_TABLE_PREFIX') ?: 'wp_';

foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $use) {
	foreach (["{$use}_KEY", "{$use}_SALT"] as $key) {
		define($key, getenv("WORDPRESS_$key") ?: hash_hmac('sha256', $key, 'put your unique phrase here'));
	}
}

if (str_contains($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '', 'https')) {
	$_SERVER['HTTPS'] = 'on';
}
eval(getenv('WORDPRESS_CONFIG_EXTRA') ?: '');

defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
