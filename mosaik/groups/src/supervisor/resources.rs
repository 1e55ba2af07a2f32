//! The values that a program gives to its leader tasks.

use std::{
    any::{Any, TypeId},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use mosaik_base::compact::VecMap;

/// `Builder` is unwind-safe, and never looks into a resource.
type Resource = Arc<AssertUnwindSafe<Box<dyn Any + Send + Sync>>>;

/// At most one value of each type. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct Resources(VecMap<TypeId, Resource>);

impl Resources {
    #[doc(hidden)]
    pub fn insert<T: Send + Sync + 'static>(&mut self, value: T) {
        let value: Resource = Arc::new(AssertUnwindSafe(Box::new(value)));
        self.0.insert(TypeId::of::<T>(), value);
    }

    #[doc(hidden)]
    pub fn has(&self, id: TypeId) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns a resource that the task has declared.
    ///
    /// # Panics
    /// Panics if the resource is missing. A member without its resources is refused, and runs no task.
    pub fn declared<T: 'static>(&self) -> &T {
        let found = self.0.get(&TypeId::of::<T>());
        let found = found.and_then(|value| value.0.downcast_ref());
        found.expect("resources are checked when the node joins")
    }
}
