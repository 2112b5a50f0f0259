//! The table of what databases and caches answer.

use super::Meaning;

/// One kind of answer, in each form in which a driver or an ORM reports it.
pub(super) struct Answer {
    /// The code of a finding that a number or a type decides.
    pub name: Option<&'static str>,
    pub meaning: Meaning,
    /// Whole SQLSTATEs, and classes of two characters.
    pub sqlstates: &'static [&'static str],
    /// The error numbers of MySQL and MariaDB.
    pub mysql: &'static [u32],
    /// The result codes of SQLite. A primary one stands for the extended ones that are not listed.
    pub sqlite: &'static [u32],
    pub mongodb: &'static [u32],
    pub sql_server: &'static [u32],
    /// The codes of Redis, Prisma and PostgREST, and the names of MySQL's and SQLite's numbers.
    pub codes: &'static [&'static str],
    /// A type belongs here only if all its subtypes have the meaning.
    pub types: &'static [&'static str],
}

pub(super) const ANSWERS: &[Answer] = &[
    MISSING_ROW,
    CACHE_MISS,
    // Its SQLSTATEs are within the class of the next one.
    INVALID_ROW,
    VIOLATED_CONSTRAINT,
    INVALID_VALUE,
    CONFLICT,
    STATEMENT_TIMEOUT,
    FAILURE,
];

const MISSING_ROW: Answer = Answer {
    name: Some("missing_row"),
    meaning: Meaning::WrongRequest,
    sqlstates: &["02000", "P0002"],
    mysql: &[1329],
    sqlite: &[],
    mongodb: &[],
    sql_server: &[],
    codes: &["P2001", "P2015", "P2018", "P2025", "PGRST116"],
    types: &[
        // Python
        "django.core.exceptions.ObjectDoesNotExist",
        "django.http.response.Http404",
        "mongoengine.errors.DoesNotExist",
        "peewee.DoesNotExist",
        "pony.orm.core.ObjectNotFound",
        "pynamodb.exceptions.DoesNotExist",
        "sqlalchemy.exc.NoResultFound",
        "sqlalchemy.orm.exc.ObjectDeletedError",
        "tortoise.exceptions.DoesNotExist",
        "tortoise.exceptions.ObjectDoesNotExistError",
        "gridfs.errors.NoFile",
        // TypeScript
        "DocumentNotFoundError",
        "EntityNotFoundError",
        "NoResultError",
        "SequelizeEmptyResultError",
        // Go
        "ent.NotFoundError",
        "gorm.ErrRecordNotFound",
        "mongo.ErrNoDocuments",
        "pg.ErrNoRows",
        "pgx.ErrNoRows",
        "sql.ErrNoRows",
        // Java
        "io.micronaut.data.exceptions.EmptyResultException",
        "jakarta.data.exceptions.EmptyResultException",
        "jakarta.persistence.EntityNotFoundException",
        "javax.persistence.EntityNotFoundException",
        "jakarta.persistence.NoResultException",
        "javax.persistence.NoResultException",
        "org.hibernate.ObjectNotFoundException",
        "org.jooq.exception.NoDataFoundException",
        "org.springframework.dao.EmptyResultDataAccessException",
        // Elixir
        "Ash.Error.Query.NotFound",
        "Ecto.NoResultsError",
        // Rust
        "diesel::result::Error::NotFound",
        "rusqlite::Error::QueryReturnedNoRows",
        "sea_orm::DbErr::RecordNotFound",
        "sea_orm::DbErr::RecordNotUpdated",
        "sqlx::Error::RowNotFound",
        "tokio_postgres::Error::RowCount",
    ],
};

const CACHE_MISS: Answer = Answer {
    name: Some("cache_miss"),
    meaning: Meaning::WrongRequest,
    sqlstates: &[],
    mysql: &[],
    sqlite: &[],
    mongodb: &[],
    sql_server: &[],
    codes: &["NOSCRIPT"],
    types: &[
        "redis.exceptions.NoScriptError",
        "pylibmc.CacheMiss",
        "pylibmc.NotFound",
        "cache.ErrCacheMiss",
        "memcache.ErrCacheMiss",
        "redis.ErrNil",
        "redis.Nil",
        "rueidis.Nil",
        "valkey.Nil",
        "memcache::CommandError::KeyNotFound",
        "redis::Value::Nil",
    ],
};

/// A row lacks a value, or fails a check. Unlike a duplicate key, that is no answer which a correct
/// program gets for hours. It hits all inserts after a wrong migration, or without a partition.
pub(super) const INVALID_ROW: Answer = Answer {
    name: Some("invalid_row"),
    meaning: Meaning::WrongRequest,
    sqlstates: &["23502", "23513", "23514", "44000"],
    mysql: &[1048, 1364, 1369, 3819, 4025],
    sqlite: &[275, 1299],
    mongodb: &[121],
    sql_server: &[515],
    codes: &[
        "ER_CHECK_CONSTRAINT_VIOLATED",
        "ER_NO_DEFAULT_FOR_FIELD",
        "P2004",
        "P2011",
        "SQLITE_CONSTRAINT_CHECK",
        "SQLITE_CONSTRAINT_NOTNULL",
    ],
    types: &[
        "DriverAdapterError.NullConstraintViolation",
        "gorm.ErrCheckConstraintViolated",
        "org.hibernate.PropertyValueException",
    ],
};

const VIOLATED_CONSTRAINT: Answer = Answer {
    name: Some("violated_constraint"),
    meaning: Meaning::WrongRequest,
    sqlstates: &["23", "40002"],
    mysql: &[
        1022, 1062, 1169, 1216, 1217, 1451, 1452, 1557, 1586, 1761, 1762, 1859,
    ],
    sqlite: &[19],
    mongodb: &[11000, 11001, 12582],
    sql_server: &[547, 2601, 2627],
    codes: &[
        "BUSYGROUP",
        "BUSYKEY",
        "P2002",
        "P2003",
        "P2014",
        "SQLITE_CONSTRAINT",
    ],
    types: &[
        // Python
        "django.db.utils.IntegrityError",
        "mongoengine.errors.NotUniqueError",
        "peewee.IntegrityError",
        "psycopg.IntegrityError",
        "psycopg2.IntegrityError",
        "pymongo.errors.DuplicateKeyError",
        "sqlalchemy.exc.IntegrityError",
        "sqlite3.IntegrityError",
        "tortoise.exceptions.IntegrityError",
        // TypeScript
        "DriverAdapterError.ForeignKeyConstraintViolation",
        "DriverAdapterError.UniqueConstraintViolation",
        "SequelizeExclusionConstraintError",
        "SequelizeForeignKeyConstraintError",
        "SequelizeUniqueConstraintError",
        // Go
        "ent.ConstraintError",
        "gorm.ErrDuplicatedKey",
        "gorm.ErrForeignKeyViolated",
        "memcache.ErrNotStored",
        // Java. Spring's `DataIntegrityViolationException` wraps any failed write of MongoDB.
        "io.r2dbc.spi.R2dbcDataIntegrityViolationException",
        "jakarta.persistence.EntityExistsException",
        "javax.persistence.EntityExistsException",
        "java.sql.SQLIntegrityConstraintViolationException",
        "org.hibernate.exception.ConstraintViolationException",
        "org.springframework.dao.DuplicateKeyException",
        // Elixir
        "Ecto.ConstraintError",
        // Rust
        "memcache::CommandError::KeyExists",
        "sea_orm::DbErr::RecordNotInserted",
    ],
};

pub(super) const INVALID_VALUE: Answer = Answer {
    name: Some("invalid_value"),
    meaning: Meaning::WrongRequest,
    sqlstates: &["22"],
    mysql: &[
        1139, 1263, 1264, 1265, 1267, 1292, 1365, 1366, 1367, 1406, 1411, 1416, 1441, 1690, 3140,
    ],
    sqlite: &[18, 20],
    mongodb: &[2, 14, 28, 40, 52, 53, 66, 241, 10334, 16755, 51091],
    sql_server: &[220, 232, 241, 242, 245, 248, 2628, 8114, 8115, 8134, 8152, 8169],
    codes: &[
        "CROSSSLOT",
        "WRONGTYPE",
        "ER_TRUNCATED_WRONG_VALUE_FOR_FIELD",
        "WARN_DATA_TRUNCATED",
        "P2000",
        "P2006",
        "P2007",
        "P2012",
        "P2013",
        "P2019",
        "P2020",
        "P2033",
        "SQLITE_MISMATCH",
        "SQLITE_TOOBIG",
    ],
    types: &[
        // Python
        "asyncpg.exceptions.DataError",
        "asyncpg.exceptions._base.DataError",
        "bson.errors.InvalidDocument",
        "bson.errors.InvalidId",
        "django.core.exceptions.ValidationError",
        "django.db.utils.DataError",
        "mongoengine.errors.ValidationError",
        "peewee.DataError",
        "psycopg.DataError",
        "psycopg2.DataError",
        "pymemcache.exceptions.MemcacheIllegalInputError",
        "redis.exceptions.DataError",
        "sqlalchemy.exc.DataError",
        "sqlite3.DataError",
        "tortoise.exceptions.ValidationError",
        "valkey.exceptions.DataError",
        // TypeScript
        "CastError",
        "DriverAdapterError.LengthMismatch",
        "DriverAdapterError.ValueOutOfRange",
        "PrismaClientValidationError",
        "SequelizeValidationError",
        "ValidatorError",
        // Go
        "ent.ValidationError",
        "memcache.ErrMalformedKey",
        // Java
        "jakarta.validation.ConstraintViolationException",
        "javax.validation.ConstraintViolationException",
        "java.sql.SQLDataException",
        // Elixir
        "DBConnection.EncodeError",
        "Ecto.CastError",
        "Ecto.ChangeError",
        "Ecto.Changeset",
        "Ecto.InvalidChangesetError",
        "Ecto.Query.CastError",
    ],
};

/// Another request has the lock, or has changed the row.
const CONFLICT: Answer = Answer {
    name: Some("conflict"),
    meaning: Meaning::WrongRequest,
    sqlstates: &["40001", "40P01"],
    mysql: &[1213, 3572],
    sqlite: &[],
    mongodb: &[112],
    sql_server: &[1205, 3960],
    codes: &["ER_LOCK_NOWAIT", "P2034"],
    types: &[
        // Python. The `WatchError` of Redis can also be a lost connection.
        "mongoengine.errors.SaveConditionError",
        "redis.exceptions.LockError",
        "sqlalchemy.orm.exc.StaleDataError",
        "valkey.exceptions.LockError",
        // TypeScript
        "DriverAdapterError.TransactionWriteConflict",
        "OptimisticLockVersionMismatchError",
        "ResourceLockedError",
        "SequelizeOptimisticLockError",
        // Go
        "memcache.ErrCASConflict",
        "redis.TxFailedErr",
        "redislock.ErrNotObtained",
        "redsync.ErrNodeTaken",
        "redsync.ErrTaken",
        // Java
        "jakarta.persistence.OptimisticLockException",
        "javax.persistence.OptimisticLockException",
        "org.hibernate.StaleStateException",
        "org.jooq.exception.DataChangedException",
        "org.springframework.dao.OptimisticLockingFailureException",
        // Elixir
        "Ecto.StaleEntryError",
    ],
};

const STATEMENT_TIMEOUT: Answer = Answer {
    name: Some("statement_timeout"),
    meaning: Meaning::Timeout,
    sqlstates: &["25P04", "57014", "HYT00"],
    mysql: &[1205, 1969, 3024],
    sqlite: &[],
    mongodb: &[24, 50, 262],
    sql_server: &[1222],
    codes: &[
        "ER_LOCK_WAIT_TIMEOUT",
        "ER_QUERY_TIMEOUT",
        "ER_STATEMENT_TIMEOUT",
        "P1002",
        "P1008",
        "P2024",
    ],
    types: &[
        "psycopg2.extensions.QueryCanceledError",
        "pymongo.errors.ExecutionTimeout",
        "java.sql.SQLTimeoutException",
    ],
};

/// Unknown errors are failures too. These outweigh the class of their SQLSTATE or the type of a
/// wrapper, or give the status a code. 2200H is an exhausted sequence.
const FAILURE: Answer = Answer {
    name: None,
    meaning: Meaning::Failure,
    sqlstates: &["2200H"],
    mysql: &[],
    sqlite: &[],
    mongodb: &[],
    sql_server: &[],
    codes: &[
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "MISCONF",
        "NOAUTH",
        "NOPERM",
        "NOREPLICAS",
        "OOM",
        "READONLY",
        "WRONGPASS",
    ],
    types: &[
        "psycopg.OperationalError",
        "psycopg2.OperationalError",
        "pymongo.errors.ConnectionFailure",
        "redis.exceptions.ConnectionError",
        "sqlite3.OperationalError",
    ],
};

/// The types whose number is one of MySQL.
pub(super) const MYSQL_TYPES: &[&str] = &[
    "MySQLdb.MySQLError",
    "MySQLdb._exceptions.MySQLError",
    "asyncmy.errors.MySQLError",
    "mariadb.Error",
    "mysql.connector.errors.Error",
    "pymysql.err.MySQLError",
    "DriverAdapterError.mysql",
    "mysql.MySQLError",
    "com.mysql.cj.jdbc.exceptions.MySQLTransactionRollbackException",
    "MyXQL.Error",
    "mysql::MySqlError",
];

pub(super) const SQLITE_TYPES: &[&str] = &[
    "sqlite3.Error",
    "sqlite.Error",
    "org.sqlite.SQLiteException",
    "DriverAdapterError.sqlite",
    "ERR_SQLITE_ERROR",
];

/// The types whose number is one of MongoDB.
pub(super) const MONGODB_TYPES: &[&str] = &[
    "pymongo.errors.PyMongoError",
    "MongoServerError",
    "mongo.CommandError",
    "mongo.WriteError",
    "mongo.WriteConcernError",
    "mongo.BulkWriteError",
    "com.mongodb.MongoException",
    "Mongo.Error",
    "Mongo.WriteError",
    "mongodb::error::Error",
];

pub(super) const SQL_SERVER_TYPES: &[&str] = &[
    "pymssql._mssql.MSSQLException",
    "pymssql.exceptions.Error",
    "pyodbc.Error",
    "DriverAdapterError.mssql",
    "EREQUEST",
    "MSSQLError",
    "mssql.Error",
    "com.microsoft.sqlserver.jdbc.SQLServerException",
    "Tds.Error",
    "tiberius::TokenError",
];

/// The types that Java's drivers share. Their SQLSTATE says whose number they have.
pub(super) const SHARED_TYPES: &[&str] = &["io.r2dbc.spi.R2dbcException", "java.sql.SQLException"];

/// The types with which a pool or a driver says that it could not connect. The server's error
/// inside them is about the connection's settings, which all requests share.
pub(super) const CONNECT_TYPES: &[&str] = &[
    "psycopg_pool.PoolTimeout",
    "PrismaClientInitializationError",
    "SequelizeConnectionError",
    "pgconn.ConnectError",
    "com.zaxxer.hikari.pool.HikariPool$PoolInitializationException",
    "java.sql.SQLNonTransientConnectionException",
    "java.sql.SQLTransientConnectionException",
    "org.hibernate.exception.JDBCConnectionException",
    "org.springframework.jdbc.CannotGetJdbcConnectionException",
    "org.springframework.transaction.CannotCreateTransactionException",
    "DBConnection.ConnectionError",
];

/// The SQLSTATEs that drivers use for errors of several meanings. ClickHouse and Snowflake give
/// 22000 to their outages too.
pub(super) const VAGUE_SQLSTATES: &[&str] = &["00000", "01000", "22000", "70100", "HY000", "S1000"];
