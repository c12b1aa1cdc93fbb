# shellcheck shell=bash disable=SC2154
# The file of the example database after a crash. The tests of examples/db open it. Recording needs psql.
net=127.52.$format

applies() { [ "$action" = record ]; }

sql() {
    PGPASSWORD=secret psql --host "$net.1" --port 5432 --username app -XAtqc "$1"
}

create() {
    start
    sql "CREATE TABLE notes (id BIGINT PRIMARY KEY, title TEXT, weight DOUBLE PRECISION)"
    sql "INSERT INTO notes VALUES (1, 'één', 1.5), (2, NULL, 2.25), (3, 'it''s', -3.5)"
    stop_all
    # This row stays in the write-ahead log.
    start
    sql "INSERT INTO notes VALUES (4, 'last', 0.5)"
    kill_all
}

start() {
    background database env DB_PASSWORD=secret "${program%/*}/lb-example-db" --listen "$net.1:5432" --file test.db
    eventually sql "SELECT 1" >/dev/null
}

facts() {
    sql "SELECT * FROM notes ORDER BY id"
}
