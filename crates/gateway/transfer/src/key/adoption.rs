//! Recognizes earlier copies in the target by their content, and names the copies that the move of
//! the bucket has yet to record.
//!
//! An import gives each copy a *mark*, which names the version in the source that it was made from.
//! A copy without a mark would be taken for the work of a client.

use std::collections::HashMap;

use domain::change::moving::Adoption;
use s3_wire::attributes::SourceMark;

use super::KeyWork;
use crate::error::Result;
use crate::plan::Version;

impl KeyWork<'_> {
    /// Marks the versions in the target that have no mark, but have the content of a version in the
    /// source. Earlier releases of kvfs imported without marks.
    pub(super) async fn adopt(&mut self) -> Result<()> {
        // After a move, a version without a mark beside recorded originals is a client's.
        let is_settled =
            self.job.moving.is_moved_in && self.source.iter().all(Version::is_recorded);
        if is_settled || self.here.iter().all(|version| version.mark.is_some()) {
            return Ok(());
        }
        let places = self
            .source
            .iter()
            .enumerate()
            .map(|(at, version)| (version.identity(), at));
        let places: HashMap<String, usize> = places.collect();
        let place_of = |version: &Version| places.get(&version.mark.as_ref()?.id).copied();
        let mut next = 0;
        for at in 0..self.here.len() {
            let ours = self.here[at].clone();
            if ours.mark.is_some() {
                next = place_of(&ours).map_or(next, |place| next.max(place + 1));
                continue;
            }
            // Search only up to the original of the next marked copy, so that the copies stay in
            // the order of the source.
            let end = self.here[at..]
                .iter()
                .find_map(place_of)
                .unwrap_or(self.source.len());
            let fits = |place: &usize| {
                let theirs = &self.source[*place];
                (theirs.is_marker, theirs.bytes) == (ours.is_marker, ours.bytes)
            };
            let mut candidates = (next..end).filter(fits);
            let same_tag = candidates
                .clone()
                .find(|at| self.source[*at].etag == ours.etag);
            let Some(place) = same_tag.or(candidates.next()) else {
                continue;
            };

            let theirs = &self.source[place];
            let mut mark = SourceMark::new(theirs.identity());
            if !ours.is_marker {
                if !self
                    .job
                    .is_same_content(self.key, theirs, &ours, true)
                    .await?
                {
                    continue;
                }
                // Tags or locks that the source does not have may have been set by a client of the
                // target. Leave such a version unmarked, so that the import does not overwrite
                // them.
                for kind in self
                    .job
                    .kinds()
                    .filter(|kind| !ours.shown(*kind).is_empty())
                {
                    let value = self.job.property(kind, self.key, theirs, true).await?;
                    mark.is_changed |= !self.is_same(kind, &value, &ours);
                }
                if self.repairs && !mark.is_changed {
                    self.set_mark(&ours, &mark.id).await?;
                }
            }
            self.here[at].mark = Some(mark);
            self.here[at].origin.clone_from(&self.job.origin);
            next = place + 1;
        }
        Ok(())
    }

    /// Adds those versions of the source to the report that have a copy, and that the move of the
    /// bucket has not recorded. A copy that this pass makes is seen by the next one. An earlier
    /// import may have used another address of the source, so the origin of a copy does not matter.
    pub(super) fn record_originals(&mut self, pairs: &[(Version, Version)]) {
        let job = self.job;
        if !job.moving.records_originals {
            return;
        }
        for (version, copy) in pairs.iter().filter(|pair| !pair.0.is_recorded()) {
            self.report.adoptions.push(Adoption {
                version: version.to_source(self.key, job.has_versions),
                copy_id: copy.id.parse().ok().filter(|_| job.has_versions),
                copy_etag: copy.etag.clone(),
            });
        }
    }
}
