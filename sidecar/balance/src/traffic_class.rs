//! Classifies a service's traffic as small or bulk.

/// Average bytes per connection above which a service is bulk.
const BULK_THRESHOLD: f64 = 1_048_576.0;
/// A bulk service stays bulk until its average falls below this.
const SMALL_THRESHOLD: f64 = BULK_THRESHOLD / 2.0;
/// Weight of a new connection in the moving average.
const ALPHA: f64 = 0.125;

/// The traffic class of a connection between sidecars. Each class has its own connection, so small
/// requests do not queue behind bulk transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// All traffic that is not known to be bulk.
    #[default]
    Small,
    /// Services whose recent connections averaged more than 1 MiB.
    Bulk,
    /// Traffic that yields to all other. Only a server's setting selects it.
    Background,
}

/// A moving average of the bytes transferred per connection of one service.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficVolume {
    average: f64,
    class: TrafficClass,
}

impl TrafficVolume {
    /// Records `bytes` from an open connection, so that a long transfer is detected before it ends.
    pub fn record_progress(&mut self, bytes: u64) {
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let bytes = bytes as f64;
        self.classify(self.average + bytes * ALPHA);
    }

    /// Records a finished connection with the `bytes` that were not yet recorded.
    pub fn record_end(&mut self, bytes: u64) {
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let bytes = bytes as f64;
        self.classify(self.average + (bytes - self.average) * ALPHA);
    }

    fn classify(&mut self, average: f64) {
        self.average = average;
        self.class = match self.class {
            TrafficClass::Small if self.average > BULK_THRESHOLD => TrafficClass::Bulk,
            TrafficClass::Bulk if self.average < SMALL_THRESHOLD => TrafficClass::Small,
            same => same,
        };
    }

    /// The expected class of new connections.
    pub fn class(&self) -> TrafficClass {
        self.class
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_connection_is_counted_once_and_before_it_ends() {
        let mut volume = TrafficVolume::default();
        volume.record_progress(8 << 20);
        assert_eq!(volume.class(), TrafficClass::Small);
        volume.record_progress(8 << 20);
        assert_eq!(volume.class(), TrafficClass::Bulk);
        let mut whole = TrafficVolume::default();
        let before = volume.average;
        whole.record_end(16 << 20);
        volume.record_end(0);
        assert!(
            before >= volume.average && (whole.average - before).abs() < 1.0,
            "{volume:?} {whole:?}"
        );
    }

    #[test]
    fn high_volume_starts_the_bulk_class_and_low_volume_ends_it_later() {
        let mut volume = TrafficVolume::default();
        volume.record_end(1 << 20);
        assert_eq!(volume.class(), TrafficClass::Small, "one alone does not");
        volume.record_end(1 << 30);
        assert_eq!(volume.class(), TrafficClass::Bulk);
        volume.record_end(1000);
        assert_eq!(volume.class(), TrafficClass::Bulk);
        let after = (1..200).find(|_| {
            volume.record_end(1000);
            volume.class() == TrafficClass::Small
        });
        assert!(after.is_some_and(|count| count > 10), "{after:?}");
    }
}
