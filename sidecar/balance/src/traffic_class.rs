//! Whether connections of a service carry much.

/// What an average connection carries beyond which a service is bulk, in bytes.
const BULK_THRESHOLD: f64 = 1_048_576.0;
/// A service that is bulk stays so until its average is below this.
const SMALL_THRESHOLD: f64 = BULK_THRESHOLD / 2.0;
/// What a new connection counts.
const ALPHA: f64 = 0.125;

/// What kind of traffic a connection between sidecars is for. They have one for each, so that small requests do not wait
/// behind what fills the path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// Everything, unless it is known to be bulk.
    #[default]
    Small,
    /// Connections that carried more than 1 MiB on average lately.
    Bulk,
}

/// A moving average of the bytes that connections of one service carried.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficVolume {
    average: f64,
    class: TrafficClass,
}

impl TrafficVolume {
    /// Takes note of `bytes` more of a connection that goes on: one that lasts is not to be known only at its end.
    pub fn record_progress(&mut self, bytes: u64) {
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let bytes = bytes as f64;
        self.classify(self.average + bytes * ALPHA);
    }

    /// Takes note of a connection that carried `bytes` which are not noted yet.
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

    /// What connections are expected to be.
    pub fn class(&self) -> TrafficClass {
        self.class
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_lasts_is_noted_before_its_end_and_once() {
        let mut volume = TrafficVolume::default();
        volume.record_progress(8 << 20);
        assert_eq!(volume.class(), TrafficClass::Small);
        volume.record_progress(8 << 20);
        assert_eq!(volume.class(), TrafficClass::Bulk);
        let (mut whole, before) = (TrafficVolume::default(), volume.average);
        whole.record_end(16 << 20);
        volume.record_end(0);
        assert!(before >= volume.average && (whole.average - before).abs() < 1.0, "{volume:?} {whole:?}");
    }

    #[test]
    fn much_makes_bulk_and_little_ends_it_later() {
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
