//! Applies a struct of options to settings that may already have values.

/// Copies `given` to `setting`, unless it is the `default`. A struct of options has a value in every
/// field, so it names only those that were changed.
pub(crate) fn overlay<T: Copy + PartialEq>(setting: &mut T, given: T, default: T) {
    if given != default {
        *setting = given;
    }
}
