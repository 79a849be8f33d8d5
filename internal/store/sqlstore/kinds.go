package sqlstore

import (
	"database/sql/driver"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"roost/internal/store"
)

// kindOf classifies an error from a driver, a server or the file system.
func kindOf(err error) store.Kind {
	if e, ok := errors.AsType[*store.Error](err); ok {
		return e.Kind
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return postgresKind(e.Code)
	}
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return mysqlKind(e.Number)
	}
	if errors.Is(err, mysql.ErrPktTooLarge) {
		return store.Full
	}
	return sqliteKind(err)
}

func sqliteKind(err error) store.Kind {
	switch c := sqliteCode(err); c & 0xff {
	case sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED:
		return store.Locked
	case sqlite3.SQLITE_FULL:
		return store.Full
	case sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB,
		sqlite3.SQLITE_ERROR: // our statements are fixed, so a table or column is missing
		return store.Corrupt
	case sqlite3.SQLITE_READONLY:
		if c != sqlite3.SQLITE_READONLY_DBMOVED {
			return store.ReadOnly
		}
	}
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return store.Full
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return store.ReadOnly
	}
	return store.Unavailable
}

// sqliteCode returns SQLite's extended result code for err, or 0 if err is not from SQLite.
func sqliteCode(err error) int {
	if e, ok := errors.AsType[*sqlite.Error](err); ok {
		return e.Code()
	}
	return 0
}

// postgresKind classifies a SQLSTATE
// (https://www.postgresql.org/docs/current/errcodes-appendix.html).
func postgresKind(state string) store.Kind {
	switch state {
	case "40001", "40P01", "55P03": // serialization_failure, deadlock_detected, lock_not_available
		return store.Locked
	case "53100": // disk_full
		return store.Full
	case "25006", "42501": // read_only_sql_transaction, insufficient_privilege
		return store.ReadOnly
	// Tables, columns, types or pages are missing, altered or damaged.
	case "42P01", "42703", "42804", "42883", "XX001", "XX002":
		return store.Corrupt
	}
	return store.Unavailable
}

// mysqlKind classifies a MySQL or MariaDB error number.
func mysqlKind(number uint16) store.Kind {
	switch number {
	case 1205, 1213, 1020: // ER_LOCK_WAIT_TIMEOUT, ER_LOCK_DEADLOCK, ER_CHECKREAD
		return store.Locked
	case 1021, 1114, 1153: // ER_DISK_FULL, ER_RECORD_FILE_FULL, ER_NET_PACKET_TOO_LARGE
		return store.Full
	case 1290, 1792, 1836, // ER_OPTION_PREVENTS_STATEMENT (read_only), ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION, ER_READ_ONLY_MODE
		1142, 1143: // ER_TABLEACCESS_DENIED_ERROR, ER_COLUMNACCESS_DENIED_ERROR
		return store.ReadOnly
	case 1146, 1054, 1932, 1194, 1195, 1034, 1712: // tables or columns are missing or damaged
		return store.Corrupt
	}
	return store.Unavailable
}

// isConnectionError reports whether the connection broke, as opposed to the server rejecting a
// statement.
func isConnectionError(err error) bool {
	_, network := errors.AsType[net.Error](err)
	return network || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, driver.ErrBadConn) ||
		errors.Is(err, mysql.ErrInvalidConn) || pgconn.SafeToRetry(err) || isState(err, "57P01")
}

// isTransient reports whether the server is unreachable or is not accepting connections yet.
func isTransient(err error) bool {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		// Too many connections, not ready (Galera), or shutting down.
		return slices.Contains([]uint16{1040, 1047, 1053, 1203}, e.Number)
	}
	return isConnectionError(err) || isState(err, "57P03") || isState(err, "53300")
}

// isMissing reports whether err means that a table does not exist.
func isMissing(err error) bool {
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return (ok && e.Number == 1146) || isState(err, "42P01")
}

func isState(err error, state string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == state
}

// advice returns a remedy that is more specific than that of the error's kind, or else "".
func advice(err error, path string) string {
	number := uint16(0)
	state := ""
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		number = e.Number
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		state = e.Code
	}
	switch {
	case sqliteCode(err) == sqlite3.SQLITE_CANTOPEN:
		info, missing := os.Stat(path)
		switch {
		case errors.Is(missing, fs.ErrNotExist):
			return "the file is gone: put it back, or restart roost to create a new one"
		case missing != nil:
			return missing.Error()
		case !info.Mode().IsRegular():
			return "not a regular file"
		}
	case state == "53300" || number == 1040 || number == 1203 || number == 1226:
		return "the server has no connection left: raise its limit, or close other programs' connections"
	case state == "28P01" || state == "28000" || number == 1045 || number == 1044:
		return "the server denied access: check the user, password and privileges"
	case state == "3D000" || number == 1049:
		return "there is no such database: create it"
	case isMissing(err):
		return "a table is missing: restore a backup; if you have none and all of roost's tables are gone, run 'roost upgrade' on one balancer to write them again"
	case state == "42501" || number == 1142:
		return "the user lacks a privilege: GRANT it"
	case state == "57P03":
		return "the server is starting or stopping: wait"
	case number == 1153 || errors.Is(err, mysql.ErrPktTooLarge):
		return "raise the server's max_allowed_packet"
	case isConnectionError(err):
		return "the server cannot be reached: start it, or check the network"
	}
	return ""
}
