//! Packets and queries that are put together at random.

use futures::FutureExt as _;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use waybill_fuzz::{fuzz, text};

use super::login::Greeting;
use super::statement::{ColumnDefinition, Ending};
use super::value::{Decoder, read_row};
use super::wire::Wire;
use crate::{Batch, Dialect};

#[test]
fn a_packet_is_refused_or_read_whole() -> anyhow::Result<()> {
    let byte =
        prop_oneof![3 => select(vec![0_u8, 0, 0, 1, 4, 7, 10, 12, 64, 251, 252, 253, 254, 255]), 1 => any::<u8>()];
    let column = (select(vec![0_u8, 1, 2, 3, 4, 5, 7, 8, 10, 11, 12, 16, 245, 253]), 0..4_u8, any::<u8>());
    fuzz(&(vec(byte, 0..60), vec(column, 1..4)), |(payload, columns)| {
        let packet = [&[u8::try_from(payload.len())?, 0, 0, 0], payload.as_slice()].concat();
        if let Ok(received) = Wire::new(Box::new(std::io::Cursor::new(packet))).receive().now_or_never().unwrap() {
            prop_assert_eq!(received, &payload);
        } else {
            prop_assert_eq!(payload[0], 0xff);
        }
        prop_assert!(Greeting::read(&payload).is_err() || payload[0] == 10);
        prop_assert!(Ending::read(&payload).is_err() || payload.len() >= 7);
        prop_assert!(ColumnDefinition::read(&payload, true).is_err() || payload.len() >= 17);
        let defined = columns.iter().map(|&(code, width, flags)| {
            ColumnDefinition::read(&[0, 0, 0, 0, 0, 0, 9, 45, 0, width, 0, 0, 0, code, flags, 0], false).unwrap()
        });
        let decoders: Vec<_> = defined.filter_map(|column| Decoder::of(&column, false).ok()).collect();
        let mut batch = Batch::default();
        prop_assert!(read_row(&payload, &decoders, &mut batch).is_err() || batch.cells.len() == decoders.len());
        Ok(())
    })
}

#[test]
fn no_string_name_or_comment_has_a_parameter() -> anyhow::Result<()> {
    let around = select(vec![("'", "'"), ("\"", "\""), ("`", "`"), ("/* ", " */"), ("-- ", "\n"), ("#", "\n")]);
    fuzz(&vec((around, text(":x |;|''|\"\"|``|\\\\|#|-- |€|?", 4)), 1..4), |items| {
        let items: String =
            items.iter().flat_map(|((open, close), inside)| [open, inside.as_str(), close, " "]).collect();
        let sql = format!("SELECT {items}:last");
        prop_assert_eq!(Dialect::Mysql.parameters(&sql).collect::<Vec<_>>(), ["last"]);
        Ok(())
    })
}
