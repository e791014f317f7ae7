//! The rows that need more than one plain load: uploads on a busy machine, and encrypted gets.

use std::num::NonZero;
use std::ops::Range;

use anyhow::Result;
use http::Method;

use super::super::connection::Payload;
use super::super::load::Operation::{Get, Put};
use super::super::load::{BUCKET, Measured};
use super::{FIRST_PUTS, LARGE, Row, Run, SMALL};

/// Makes SSE-S3 the default of a bucket.
const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule>\
    <ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
    </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";

/// The small objects that exist in every run.
const SMALL_OBJECTS: Range<u64> = 0..FIRST_PUTS;

impl Run<'_> {
    /// Measures how uploads and other work share the processor.
    pub(super) async fn beside_others(&mut self) -> Result<()> {
        if self.wants_any(&[Row::PutBesideGets]) {
            let (mib_per_second, _) = self.puts_beside_gets(16).await?;
            self.values.insert(Row::PutBesideGets, mib_per_second);
        }
        if self.wants_any(&[Row::P99BesidePuts]) {
            let (_, gets) = self.puts_beside_gets(1).await?;
            self.values.insert(Row::P99BesidePuts, gets.p99_ms * 1e3);
        }
        if self.wants_any(&[Row::PutBesideLoops]) {
            let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
            let mut command = self.store.command("sh", "-c")?;
            command.arg("while :; do :; done");
            // Dropping the processes kills them.
            let _loops = Result::<Vec<_>, _>::from_iter((0..cores).map(|_| command.spawn()))?;
            self.write(Row::PutBesideLoops, self.load(Put, LARGE, 4))
                .await?;
        }
        Ok(())
    }

    /// Uploads on four connections, and gets small objects on `connections` for the same time.
    /// Returns the MiB/s of the uploads, and the gets.
    async fn puts_beside_gets(&mut self, connections: usize) -> Result<(f64, Measured)> {
        // The uploads are short, so that they end soon after the gets.
        let (mut puts, mut gets) = (
            self.load(Put, LARGE / 4, 4),
            self.load(Get, SMALL, connections),
        );
        (puts.objects, gets.objects) = (self.next..u64::MAX, SMALL_OBJECTS);
        let (mib, endpoint) = (puts.size >> 20, &self.store.endpoint);
        let (puts, gets) = tokio::try_join!(puts.run(endpoint), gets.run(endpoint))?;
        self.next += puts.count;
        let mib_per_second = puts.per_second * mib as f64;
        println!(
            "     {:<12} {mib_per_second:.0} MiB/s of puts beside {:.0} gets/s on {connections} \
             connections, with a 99th percentile of {:.1} ms",
            self.program.name(),
            gets.per_second,
            gets.p99_ms
        );
        Ok((mib_per_second, gets))
    }

    /// Reads each of 32 encrypted objects four times: twice from the disks, once while it enters
    /// the read cache, and once from there.
    pub(super) async fn encrypted_gets(&mut self) -> Result<()> {
        const OBJECTS: u64 = 32;
        let mut connection = self.store.endpoint.connect(0).await?;
        let query = ["encryption=".to_string()];
        let document = Payload::document(ENCRYPTION);
        connection
            .send(Method::PUT, (BUCKET, &query), document)
            .await?;

        let objects = self.next..self.next + OBJECTS;
        self.next = objects.end;
        let (mut puts, mut gets) = (self.load(Put, 16 << 20, 8), self.load(Get, 16 << 20, 8));
        (puts.objects, puts.count) = (objects.clone(), (OBJECTS, OBJECTS));
        puts.run(&self.store.endpoint).await?;
        gets.count = (4 * OBJECTS, 4 * OBJECTS);
        self.row(Row::EncryptedGet, gets, &objects).await.map(drop)
    }
}
