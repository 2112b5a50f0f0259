//! The calls of PostgreSQL and Redis.

use std::time::Duration;

use brama_client::{Circuit, Classified};
use serde_json::Value;

use crate::{Call, answer};

impl Call {
    pub(crate) async fn postgres(&self, circuit: &Circuit) -> Value {
        let query = async {
            let (database, connection) = tokio_postgres::connect(&self.url, tokio_postgres::NoTls).await?;
            tokio::spawn(connection);
            database.query_one(&self.statement, &[]).await
        };
        if self.library == "postgres-anyhow" {
            return answer(circuit.call(async { anyhow::Ok(query.await?) }).await);
        }
        let row = circuit.call_with(query, Classified::from_result).await;
        answer(row)
    }

    pub(crate) async fn redis(&self, circuit: &Circuit, timeout: Duration) -> Value {
        let send = || -> redis::RedisResult<String> {
            let mut connection =
                redis::Client::open(self.url.as_str())?.get_connection_with_timeout(timeout)?;
            connection.set_read_timeout(Some(timeout))?;
            let mut command = redis::Cmd::new();
            command.arg(&self.command);
            if self.library == "redis-pipeline" {
                let (value,): (String,) = redis::pipe().add_command(command).query(&mut connection)?;
                return Ok(value);
            }
            command.query(&mut connection)
        };
        answer(circuit.call(async { tokio::task::block_in_place(send) }).await)
    }
}
