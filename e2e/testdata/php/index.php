<?php
// A site with a login, for sessions_browser_test.go. Each server keeps its sessions in its own folder.
session_start();

if ($_SERVER['REQUEST_URI'] == '/login') {
    if ($_POST['token'] !== ($_SESSION['token'] ?? null)) {
        http_response_code(403);
        exit('the session of the login form is not on ' . getenv('NODE'));
    }
    session_regenerate_id(true);
    $_SESSION['count'] ??= 0;
    header('Location: /account', true, 303);
    exit;
}

if ($_SERVER['REQUEST_URI'] == '/account') {
    if (!isset($_SESSION['count'])) {
        http_response_code(401);
        exit('not logged in on ' . getenv('NODE'));
    }
    exit(json_encode(['node' => getenv('NODE'), 'count' => ++$_SESSION['count']]));
}

$_SESSION['token'] ??= bin2hex(random_bytes(8));
?>
<!doctype html>
<link rel="icon" href="data:,">
<form><input name="token" value="<?= $_SESSION['token'] ?>"></form>
<script>
let steps = 0

// Every third step logs in, which replaces the cookie and redirects at once.
async function step() {
  const login = { method: 'POST', body: new URLSearchParams(new FormData(document.forms[0])) }
  const response = await (steps++ % 3 ? fetch('/account') : fetch('/login', login))
  if (!response.ok) throw new Error(`${response.url}: ${response.status} ${await response.text()}`)
  return response.json()
}
</script>
