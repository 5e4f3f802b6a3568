//! Spatial values as MySQL stores them: an SRID, then well-known binary (WKB) that is always little-endian.

use bytes::Buf;
use peer_schema::row::ValueError;

/// The names of the WKB types 1 to 7.
const TYPES: [&str; 7] = [
    "POINT",
    "LINESTRING",
    "POLYGON",
    "MULTIPOINT",
    "MULTILINESTRING",
    "MULTIPOLYGON",
    "GEOMETRYCOLLECTION",
];
/// Maximum nesting depth, to prevent a stack overflow. The value is an estimate far above that of real data.
const DEPTH_MAX: usize = 200;
const DAMAGED: ValueError = ValueError::Content("a geometry in WKB format");

/// A spatial value. Empty if the `oversized` policy omitted it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Geometry<'a>(pub &'a [u8]);

impl<'a> Geometry<'a> {
    /// Returns the spatial reference system. `None` if it is 0.
    pub(crate) fn srid(mut self) -> Option<i32> {
        self.0.try_get_i32_le().ok().filter(|srid| *srid != 0)
    }

    pub(crate) fn wkb(self) -> &'a [u8] {
        self.0.get(4..).unwrap_or_default()
    }

    /// Returns x and y of a value that is a point.
    pub(crate) fn point(self) -> Result<(f64, f64), ValueError> {
        let mut reader = WkbReader(self.wkb());
        reader.header().and_then(|_| reader.point()).ok_or(DAMAGED)
    }

    /// Returns the value as well-known text (WKT), with the same spacing as the Java Topology Suite.
    pub(crate) fn to_wkt(self) -> Result<String, ValueError> {
        if self.0.is_empty() {
            return Ok(String::new());
        }
        WkbReader(self.wkb()).geometry(true, DEPTH_MAX).ok_or(DAMAGED)
    }
}

/// A WKB parser. Each method consumes bytes from the front, and returns `None` if they are malformed.
struct WkbReader<'a>(&'a [u8]);

impl WkbReader<'_> {
    fn header(&mut self) -> Option<&'static str> {
        self.0 = self.0.strip_prefix(&[1])?;
        TYPES.get(self.0.try_get_u32_le().ok()?.checked_sub(1)? as usize).copied()
    }

    fn point(&mut self) -> Option<(f64, f64)> {
        Some((self.0.try_get_f64_le().ok()?, self.0.try_get_f64_le().ok()?))
    }

    fn coordinates(&mut self) -> Option<String> {
        self.point().map(|(x, y)| format!("{x} {y}"))
    }

    fn geometry(&mut self, is_named: bool, depth: usize) -> Option<String> {
        let name = self.header()?;
        let body = match name {
            "POINT" => format!("({})", self.coordinates()?),
            "LINESTRING" => self.list(Self::coordinates)?,
            "POLYGON" => self.list(|ring| ring.list(Self::coordinates))?,
            _ => self.list(|part| part.geometry(name == "GEOMETRYCOLLECTION", depth.checked_sub(1)?))?,
        };
        Some(if is_named { format!("{name} {body}") } else { body })
    }

    fn list(&mut self, element: impl Fn(&mut Self) -> Option<String>) -> Option<String> {
        let count = self.0.try_get_u32_le().ok()?;
        let elements: Vec<String> = (0..count).map(|_| element(self)).collect::<Option<_>>()?;
        Some(if count == 0 {
            "EMPTY".into()
        } else {
            format!("({})", elements.join(", "))
        })
    }
}
