//! Reads a copy of `log.redb` from standard input, and prints the total size of the pages in use, in bytes.

use redb::backends::InMemoryBackend;
use redb::{Builder, StorageBackend};
use std::error::Error;
use std::io::{self, Read, Write};

fn main() -> Result<(), Box<dyn Error>> {
    let mut file = Vec::new();
    io::stdin().read_to_end(&mut file)?;
    // A copy of an open database needs a repair, which writes to it.
    let copy = InMemoryBackend::new();
    copy.set_len(file.len().try_into()?)?;
    copy.write(0, &file)?;
    let database = Builder::new().create_with_backend(copy)?;
    let stats = database.begin_write()?.stats()?;
    writeln!(io::stdout(), "{}", stats.allocated_pages() * u64::try_from(stats.page_size())?)?;
    Ok(())
}
