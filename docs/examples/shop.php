<?php
// The application of the tutorial. It knows nothing of the mesh, but for the names of two services.
$db = pg_connect("host=db.mesh user=shop password=secret");
$cache = new Redis();
$cache->connect("cache.mesh");
$answer = pg_fetch_result(pg_query($db, "SELECT 6 * 7"), 0, 0);
echo "Hello from ", gethostname(), ". The database says $answer. This is visit ", $cache->incr("visits"), ".\n";
